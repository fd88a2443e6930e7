
-- Fails unless the caller's policies let it read, update and delete every row of Pogo's tables.
CREATE FUNCTION pogo.check_policies_v3() RETURNS void LANGUAGE plpgsql STABLE AS $$
DECLARE
    filtered regclass;
BEGIN
    SELECT tables.objid INTO filtered
    -- Unlike `pg_class`, this catalog has an index on the schema.
    FROM pg_catalog.pg_depend tables, unnest('{r,w,d}'::"char"[]) command
    WHERE tables.refclassid = 'pg_catalog.pg_namespace'::regclass AND tables.refobjid = '"pogo"'::regnamespace
        AND tables.classid = 'pg_catalog.pg_class'::regclass AND row_security_active(tables.objid)
        -- One permissive policy, and all restrictive ones, must accept every row.
        AND (
            SELECT bool_or(polpermissive AND accepts_all) AND bool_and(polpermissive OR accepts_all)
            FROM pg_catalog.pg_policy, LATERAL (SELECT pg_get_expr(polqual, polrelid) = 'true' AS accepts_all) condition
            WHERE polrelid = tables.objid AND polcmd IN (command, '*') AND polqual IS NOT NULL
                AND EXISTS (SELECT FROM unnest(polroles) role WHERE coalesce(pg_has_role(nullif(role, 0), 'USAGE'), true))
        ) IS NOT TRUE
    LIMIT 1;

    IF FOUND THEN
        RAISE insufficient_privilege USING MESSAGE = format('row-level security can hide rows of the table %s', filtered);
    END IF;
END $$;

-- Fails unless the transaction runs on the server `in_server`, and sees every row. A null server matches any.
-- Every request calls this through `begin_v1`, and a dump calls it directly.
CREATE FUNCTION pogo.check_request_v3(in_server text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    -- A new connection may find only some tables, because a restore is in progress.
    IF in_server IS NULL THEN
        PERFORM pogo.check_policies_v3();
        RETURN true;
    END IF;

    IF in_server <> pogo.server_v1() THEN
        IF pg_is_in_recovery() THEN
            RAISE 'the request has reached a standby: the address must lead only to the primary' USING ERRCODE = 'PO002';
        ELSIF NOT EXISTS (SELECT FROM pogo.clusters WHERE server = in_server AND origin = pogo.origin_v2()) THEN
            RAISE 'the server has restarted, failed over or been restored' USING ERRCODE = 'PO002';
        END IF;
    END IF;

    -- This condition needs no query, so only callers who are subject to policies pay for their check.
    IF row_security_active('pogo.records'::regclass) OR row_security_active('pogo.entity_rows'::regclass)
        OR row_security_active('pogo.clusters'::regclass) OR row_security_active('pogo.scopes'::regclass)
        OR row_security_active('pogo.counters'::regclass) OR row_security_active('pogo.members'::regclass)
        OR row_security_active('pogo.leases'::regclass) OR row_security_active('pogo.departures'::regclass)
        OR row_security_active('pogo.segments'::regclass) OR row_security_active('pogo.claims'::regclass)
        OR row_security_active('pogo.log'::regclass) OR row_security_active('pogo.anchors'::regclass)
        OR row_security_active('pogo.homes'::regclass) OR row_security_active('pogo.row_epochs'::regclass)
    THEN
        PERFORM pogo.check_policies_v3();
    ELSE
        -- If a policy appears before the transaction ends, a query fails instead of omitting rows.
        SET LOCAL row_security = off;
    END IF;
    RETURN true;
END $$;

-- Unlike in version 2, no policy can hide a row.
CREATE OR REPLACE PROCEDURE pogo.begin_v1(in_server text) LANGUAGE plpgsql AS $$
DECLARE
    is_checked boolean;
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

    -- An assignment is cheaper than PERFORM, which starts the executor.
    is_checked := pogo.check_request_v3(in_server);
END $$;
