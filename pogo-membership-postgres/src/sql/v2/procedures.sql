
-- Unlike in version 1, a rewrite of the tables does not end the connection.
CREATE OR REPLACE PROCEDURE pogo.begin_v1(in_server text) LANGUAGE plpgsql AS $$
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
        IF NOT EXISTS (SELECT FROM pogo.clusters WHERE server = in_server AND origin = pogo.origin_v2()) THEN
            RAISE 'the server has restarted, failed over or been restored' USING ERRCODE = 'PO002';
        END IF;
    END IF;
END $$;

-- Fails if the caller lacks a privilege, or if a restore has not loaded all tables yet.
CREATE FUNCTION pogo.check_tables_v2() RETURNS void LANGUAGE plpgsql STABLE AS $$
DECLARE
    name text;
    privilege text;
BEGIN
    FOREACH name IN ARRAY
        '{clusters,scopes,counters,members,leases,departures,segments,claims,records,log,anchors,homes,row_epochs,entity_rows}'::text[]
    LOOP
        -- A restore creates the key of a table after it has loaded the rows.
        IF NOT EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid = to_regclass('pogo.' || name) AND indisprimary) THEN
            RAISE 'the table % or its primary key is missing: finish the restore', name USING ERRCODE = 'PO002';
        END IF;

        FOREACH privilege IN ARRAY '{SELECT,INSERT,UPDATE,DELETE}'::text[] LOOP
            IF NOT has_table_privilege('pogo.' || name, privilege) THEN
                RAISE insufficient_privilege USING MESSAGE = privilege || ' on the table ' || name;
            END IF;
        END LOOP;
    END LOOP;
END $$;

-- Returns the id of a scope, and inserts its missing rows. The cluster must be locked.
CREATE FUNCTION pogo.prepare_scope_v2(in_cluster text, in_name text, OUT out_scope integer) LANGUAGE plpgsql AS $$
BEGIN
    SELECT id INTO out_scope FROM pogo.scopes WHERE cluster = in_cluster AND name = in_name;
    IF NOT FOUND THEN
        INSERT INTO pogo.scopes (cluster, name) VALUES (in_cluster, in_name) RETURNING id INTO out_scope;
        INSERT INTO pogo.log (scope, revision) VALUES (out_scope, 0);
    END IF;

    PERFORM FROM pogo.log WHERE scope = out_scope ORDER BY revision DESC LIMIT 1;
    IF NOT FOUND THEN
        -- The time in microseconds exceeds every revision of a truncated log. Members see the gap, and read a snapshot.
        INSERT INTO pogo.log (scope, revision) VALUES (out_scope, extract(epoch FROM clock_timestamp()) * 1000000);
    END IF;

    INSERT INTO pogo.counters (scope, name)
    SELECT out_scope, unnest('{token,collected,first}'::text[]) EXCEPT SELECT scope, name FROM pogo.counters WHERE scope = out_scope;
END $$;

-- Unlike in version 1, the tables may be empty, and a rewrite of them does not pause claims.
CREATE OR REPLACE PROCEDURE pogo.attach_v1(
    in_cluster text, in_name text, in_ttl_ms bigint, INOUT out_server text DEFAULT NULL, INOUT out_scope integer DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    previous record;
BEGIN
    CALL pogo.begin_v1(NULL);
    PERFORM pogo.check_tables_v2();

    out_server := pogo.server_v1();
    INSERT INTO pogo.clusters (name, server) VALUES (in_cluster, out_server) ON CONFLICT (name) DO NOTHING;
    SELECT server, origin INTO previous FROM pogo.clusters WHERE name = in_cluster FOR UPDATE;

    IF in_name IS NOT NULL THEN out_scope := pogo.prepare_scope_v2(in_cluster, in_name); END IF;
    IF NOT EXISTS (SELECT FROM pogo.anchors WHERE id = pg_backend_pid() % 1024) THEN
        INSERT INTO pogo.anchors SELECT generate_series(0, 1023) ON CONFLICT DO NOTHING;
    END IF;

    IF previous.origin = pogo.origin_v2() THEN
        out_server := previous.server;
    ELSE
        UPDATE pogo.clusters SET server = out_server, origin = pogo.origin_v2() WHERE name = in_cluster;
        IF previous.server <> out_server THEN PERFORM pogo.pause_claims_v1(in_cluster, in_ttl_ms * interval '1ms'); END IF;
    END IF;
    CALL pogo.confirm_v1();
END $$;

-- Ends the session `in_expelled`, unless it holds a claim. `has_claim` is null if there is no such session.
CREATE PROCEDURE pogo.expel_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_expelled text, INOUT has_claim boolean DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    -- `acquire_v1` takes the same lock.
    PERFORM pogo.lock_session_v1(in_scope, in_generation, in_session, in_connection);

    SELECT EXISTS (SELECT FROM pogo.claims WHERE scope = in_scope AND session = in_expelled) INTO has_claim
    FROM pogo.members WHERE scope = in_scope AND session = in_expelled;
    IF NOT has_claim THEN PERFORM pogo.remove_member_v1(in_scope, in_expelled, 'f'); END IF;

    CALL pogo.confirm_v1();
END $$;
