
-- Every request is one procedure, which follows two rules:
--
-- 1. It commits before the server waits for the client, so a frozen client holds no lock.
-- 2. It ends with `confirm_v1`, so that a crash or a synchronous failover cannot undo its result.
--
-- Locks are taken in this order: cluster, scope, other rows. The errors of class PO change nothing:
-- PO001 the session has ended, PO002 the connection is outdated, PO003 conflict, PO004 claims are paused.

-- Identifies the running server and this copy of the tables. A restart, failover or restore changes it.
CREATE FUNCTION pogo.server_v1() RETURNS text LANGUAGE sql STABLE AS $$
    SELECT extract(epoch FROM pg_postmaster_start_time())::text || '/' || pg_relation_filenode('pogo.scopes')::text
$$;

CREATE FUNCTION pogo.newest_v1(in_scope integer) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT revision FROM pogo.log WHERE scope = in_scope ORDER BY revision DESC LIMIT 1), 0);
END $$;

-- Starts a transaction that does not depend on the defaults of the server, database or role.
-- Its commit does not wait for the disk, so that locks are held only briefly.
CREATE PROCEDURE pogo.begin_v1(in_server text) LANGUAGE plpgsql AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL synchronous_commit = off;
    SET LOCAL lock_timeout = '2s';
    -- A plan that was cached while a table was small must not scan or sort it later.
    SET LOCAL plan_cache_mode = force_generic_plan;
    SET LOCAL enable_seqscan = off;
    SET LOCAL enable_bitmapscan = off;
    SET LOCAL jit = off;
    IF in_server <> pogo.server_v1() THEN
        RAISE 'the server has restarted, failed over or been restored' USING ERRCODE = 'PO002';
    END IF;
END $$;

-- Commits and releases all locks. Then waits until everything that the call has written or read is on
-- the disk and on the synchronous standbys. It fails on a standby.
--
-- If that wait is cancelled, the call succeeds with a warning. The client must then discard the result.
CREATE PROCEDURE pogo.confirm_v1() LANGUAGE plpgsql AS $$
DECLARE
    anchor integer := pg_backend_pid() % 1024;
BEGIN
    COMMIT;
    SET LOCAL synchronous_commit = on;
    SET LOCAL client_min_messages = warning;
    -- A commit waits only if its transaction has logged something. A row lock is logged, and leaves no dead row.
    SELECT id INTO STRICT anchor FROM pogo.anchors WHERE id = anchor FOR KEY SHARE;
    COMMIT;
END $$;

-- Returns the member's name if its session is current. A null connection matches any.
CREATE FUNCTION pogo.check_session_v1(in_scope integer, in_generation bytea, in_session text, in_connection bigint)
RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    member record;
BEGIN
    SELECT m.name, m.connection INTO member FROM pogo.members m
    WHERE m.scope = in_scope AND m.session = in_session AND in_generation =
        (SELECT c.generation FROM pogo.clusters c WHERE c.name = (SELECT cluster FROM pogo.scopes WHERE id = in_scope));
    IF NOT FOUND THEN
        RAISE 'the session has ended' USING ERRCODE = 'PO001';
    ELSIF member.connection <> in_connection THEN
        RAISE 'the request was rejected because its connection is no longer current' USING ERRCODE = 'PO002';
    END IF;
    RETURN member.name;
END $$;

-- Locks the scope, and then does the same as `check_session_v1`.
CREATE FUNCTION pogo.lock_session_v1(in_scope integer, in_generation bytea, in_session text, in_connection bigint)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM pogo.scopes WHERE id = in_scope FOR UPDATE;
    RETURN pogo.check_session_v1(in_scope, in_generation, in_session, in_connection);
END $$;

-- Appends a log entry, and returns its number. The scope must be locked, so that entries commit in their order.
CREATE FUNCTION pogo.append_v1(in_scope integer, in_author text, in_fields bytea[], in_payloads bytea[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    row_overhead CONSTANT integer := 80;
    written bigint;
BEGIN
    INSERT INTO pogo.log (scope, revision, author, total, fields, payloads)
    SELECT in_scope, revision + 1, in_author,
        total + row_overhead + pg_column_size(in_fields) + pg_column_size(in_payloads), in_fields, in_payloads
    FROM pogo.log WHERE scope = in_scope ORDER BY revision DESC LIMIT 1
    RETURNING revision INTO STRICT written;
    RETURN written;
END $$;

-- Appends an entry whose changes have no payload. Returns 0 if there are none.
CREATE FUNCTION pogo.append_keys_v1(in_scope integer, in_author text, in_fields bytea[])
RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF cardinality(in_fields) = 0 THEN RETURN 0; END IF;
    RETURN pogo.append_v1(in_scope, in_author, in_fields, array_fill(''::bytea, ARRAY[cardinality(in_fields)]));
END $$;

-- Tells listeners to read the log. This is a request of its own, because NOTIFY takes a server-wide lock.
CREATE PROCEDURE pogo.notify_v1(in_server text, in_scope integer, in_channel text) LANGUAGE plpgsql AS $$
BEGIN
    SET LOCAL synchronous_commit = off;
    SET LOCAL lock_timeout = '50ms';
    SET LOCAL client_min_messages = error;
    PERFORM pg_notify(in_channel, '');
    COMMIT;
END $$;
