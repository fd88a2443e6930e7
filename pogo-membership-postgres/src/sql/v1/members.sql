
-- Removes a member with its lease, owned records and claims. The scope must be locked.
-- `in_why` is 'l' (left), 'f' (failed) or 'r' (replaced).
CREATE FUNCTION pogo.remove_member_v1(in_scope integer, in_session text, in_why text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    member text;
    freed bytea[];
BEGIN
    DELETE FROM pogo.members WHERE scope = in_scope AND session = in_session RETURNING name INTO member;
    IF NOT FOUND THEN RETURN; END IF;
    DELETE FROM pogo.leases WHERE scope = in_scope AND session = in_session;
    DELETE FROM pogo.segments WHERE scope = in_scope AND session = in_session;
    DELETE FROM pogo.departures WHERE scope = in_scope AND (name = member OR at < now() - interval '1 day');
    INSERT INTO pogo.departures (scope, name, session) VALUES (in_scope, member, in_session);
    PERFORM pogo.append_v1(
        in_scope, NULL, ARRAY[convert_to('-' || member, 'UTF8')], ARRAY[convert_to(in_why || in_session, 'UTF8')]);
    FOR freed IN
        WITH deleted AS (DELETE FROM pogo.claims WHERE scope = in_scope AND session = in_session RETURNING key)
        SELECT array_agg('='::bytea || key) FROM (SELECT key, row_number() OVER () / 500 AS batch FROM deleted) numbered
        GROUP BY batch
    LOOP
        PERFORM pogo.append_keys_v1(in_scope, NULL, freed);
    END LOOP;
END $$;

-- Returns the holder of a name, and the last session that has left it. First ends the session `in_evict`, if any.
CREATE PROCEDURE pogo.look_up_v1(
    in_server text, in_scope integer, in_name text, in_is_wanted boolean, in_evict text,
    INOUT out_registration bytea DEFAULT NULL, INOUT out_renewals bigint DEFAULT NULL, INOUT last_session text DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    holder text;
BEGIN
    CALL pogo.begin_v1(in_server);
    IF in_evict IS NOT NULL THEN
        PERFORM FROM pogo.scopes WHERE id = in_scope FOR UPDATE;
        PERFORM pogo.remove_member_v1(in_scope, in_evict, 'r');
    END IF;
    SELECT session, m.registration, l.renewals INTO holder, out_registration, out_renewals
    FROM pogo.members m JOIN pogo.leases l USING (scope, session) WHERE scope = in_scope AND m.name = in_name;
    UPDATE pogo.leases SET is_wanted = true WHERE scope = in_scope AND session = holder AND in_is_wanted AND NOT is_wanted;
    last_session := (SELECT session FROM pogo.departures WHERE scope = in_scope AND name = in_name);
    CALL pogo.confirm_v1();
END $$;

CREATE PROCEDURE pogo.register_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_name text, in_ttl_ms bigint, in_registration bytea, INOUT written bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM FROM pogo.scopes WHERE id = in_scope FOR UPDATE;
    IF EXISTS (SELECT FROM pogo.members WHERE scope = in_scope AND name = in_name) THEN
        RAISE 'another process has taken the name' USING ERRCODE = 'PO003';
    END IF;
    INSERT INTO pogo.members (scope, session, name, connection, registration)
    VALUES (in_scope, in_session, in_name, in_connection, in_registration);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, in_connection);
    written := pogo.append_v1(in_scope, in_name, ARRAY[convert_to('+' || in_name, 'UTF8')], ARRAY[in_registration]);
    INSERT INTO pogo.leases (scope, session, ttl, read_up_to) VALUES (in_scope, in_session, in_ttl_ms * interval '1ms', written);
    CALL pogo.confirm_v1();
END $$;

-- Renews a lease, on any connection.
CREATE PROCEDURE pogo.renew_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_read_up_to bigint, INOUT newest bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    UPDATE pogo.leases
    SET renewed_at = clock_timestamp(), renewals = renewals + 1, is_wanted = false, read_up_to = coalesce(in_read_up_to, read_up_to)
    WHERE scope = in_scope AND session = in_session;
    -- The update has waited for a concurrent expiry, so this check sees its result.
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);
    newest := pogo.newest_v1(in_scope);
    CALL pogo.confirm_v1();
END $$;

-- Fences the member's older connections. Their writes have either committed by now, or will be rejected.
CREATE PROCEDURE pogo.resume_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.lock_session_v1(in_scope, in_generation, in_session, NULL);
    UPDATE pogo.members SET connection = greatest(connection, in_connection) WHERE scope = in_scope AND session = in_session;
    CALL pogo.confirm_v1();
END $$;

CREATE PROCEDURE pogo.set_registration_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_registration bytea, INOUT written bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    member text;
BEGIN
    CALL pogo.begin_v1(in_server);
    member := pogo.lock_session_v1(in_scope, in_generation, in_session, in_connection);
    UPDATE pogo.members SET registration = in_registration WHERE scope = in_scope AND session = in_session;
    written := pogo.append_v1(in_scope, member, ARRAY[convert_to('+' || member, 'UTF8')], ARRAY[in_registration]);
    CALL pogo.confirm_v1();
END $$;

CREATE PROCEDURE pogo.leave_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.lock_session_v1(in_scope, in_generation, in_session, in_connection);
    PERFORM pogo.remove_member_v1(in_scope, in_session, 'l');
    CALL pogo.confirm_v1();
END $$;

-- Appends a segment of owned records, and deletes those before `in_keep_from`. The log omits a compaction.
CREATE PROCEDURE pogo.publish_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_number bigint, in_value bytea, in_is_compaction boolean, in_keep_from bigint, INOUT written bigint DEFAULT 0
) LANGUAGE plpgsql AS $$
DECLARE
    member text;
BEGIN
    CALL pogo.begin_v1(in_server);
    member := pogo.lock_session_v1(in_scope, in_generation, in_session, in_connection);
    INSERT INTO pogo.segments (scope, session, number, value) VALUES (in_scope, in_session, in_number, in_value);
    IF in_is_compaction THEN
        DELETE FROM pogo.segments WHERE scope = in_scope AND session = in_session AND number < in_keep_from;
    ELSE
        written := pogo.append_v1(
            in_scope, member, ARRAY[convert_to('>' || member, 'UTF8')], ARRAY[convert_to(in_session, 'UTF8') || in_value]);
    END IF;
    CALL pogo.confirm_v1();
END $$;

-- Acquires the free claims, and returns the holder and the token of each key.
CREATE PROCEDURE pogo.acquire_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint, in_owner bytea, in_keys bytea[],
    INOUT written bigint DEFAULT 0, INOUT owners bytea[] DEFAULT '{}', INOUT tokens bigint[] DEFAULT '{}'
) LANGUAGE plpgsql AS $$
DECLARE
    member text;
    next_token bigint;
    wanted bytea;
    claim record;
BEGIN
    CALL pogo.begin_v1(in_server);
    member := pogo.lock_session_v1(in_scope, in_generation, in_session, in_connection);
    IF (SELECT clock_timestamp() < paused_since + paused_for FROM pogo.clusters
        WHERE name = (SELECT cluster FROM pogo.scopes WHERE id = in_scope))
    THEN
        RAISE 'claims are delayed for one lease period because the store may have lost data' USING ERRCODE = 'PO004';
    END IF;
    -- The clock keeps tokens increasing even if a promoted standby has missed the latest ones.
    SELECT greatest(value + 1, extract(epoch FROM clock_timestamp()) * 1000) INTO next_token
    FROM pogo.counters WHERE scope = in_scope AND name = 'token';
    INSERT INTO pogo.claims (scope, key, session, token, owner)
    SELECT in_scope, unnest(in_keys), in_session, next_token, in_owner ON CONFLICT DO NOTHING;
    IF FOUND THEN
        UPDATE pogo.counters SET value = next_token WHERE scope = in_scope AND name = 'token';
        -- With this entry, the holder detects the loss of its claims.
        written := pogo.append_v1(in_scope, member, '{}', '{}');
    END IF;
    FOREACH wanted IN ARRAY in_keys LOOP
        SELECT owner, token INTO STRICT claim FROM pogo.claims WHERE scope = in_scope AND key = wanted;
        owners := array_append(owners, claim.owner);
        tokens := array_append(tokens, claim.token);
    END LOOP;
    CALL pogo.confirm_v1();
END $$;

CREATE PROCEDURE pogo.release_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_keys bytea[], INOUT written bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    member text;
    released bytea;
    freed bytea[] := '{}';
BEGIN
    CALL pogo.begin_v1(in_server);
    member := pogo.lock_session_v1(in_scope, in_generation, in_session, in_connection);
    FOREACH released IN ARRAY in_keys LOOP
        DELETE FROM pogo.claims WHERE scope = in_scope AND key = released AND session = in_session;
        IF FOUND THEN freed := array_append(freed, '='::bytea || released); END IF;
    END LOOP;
    written := pogo.append_keys_v1(in_scope, member, freed);
    CALL pogo.confirm_v1();
END $$;
