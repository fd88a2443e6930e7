
-- Blocks the cluster's claims for `in_pause`, or for its longest lease if that is longer.
CREATE FUNCTION pogo.pause_claims_v1(in_cluster text, in_pause interval) RETURNS void LANGUAGE sql AS $$
    UPDATE pogo.clusters SET paused_since = clock_timestamp(), paused_for = greatest(in_pause,
        (SELECT max(l.ttl) FROM pogo.leases l JOIN pogo.scopes s ON s.id = l.scope WHERE s.cluster = in_cluster))
    WHERE name = in_cluster
$$;

-- Begins the use of a connection. Creates the cluster, and the scope unless its name is null.
-- The results are the first two arguments of every other request.
CREATE PROCEDURE pogo.attach_v1(
    in_cluster text, in_name text, in_ttl_ms bigint, INOUT out_server text DEFAULT NULL, INOUT out_scope integer DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    lacking text;
    previous text;
BEGIN
    CALL pogo.begin_v1(NULL);
    SELECT privilege || ' on the table ' || name INTO lacking
    FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) privilege,
        unnest('{clusters,scopes,counters,members,leases,departures,segments,claims,records,log,anchors}'::text[]) name
    WHERE NOT has_table_privilege('pogo.' || name, privilege);
    IF FOUND THEN RAISE insufficient_privilege USING MESSAGE = lacking; END IF;

    out_server := pogo.server_v1();
    -- This also fails until a restore has loaded all rows and begun to create the keys.
    INSERT INTO pogo.clusters (name, server) VALUES (in_cluster, out_server) ON CONFLICT (name) DO NOTHING;
    SELECT server INTO previous FROM pogo.clusters WHERE name = in_cluster FOR UPDATE;
    IF previous <> out_server THEN
        UPDATE pogo.clusters SET server = out_server WHERE name = in_cluster;
        PERFORM pogo.pause_claims_v1(in_cluster, in_ttl_ms * interval '1ms');
    END IF;
    SELECT id INTO out_scope FROM pogo.scopes WHERE cluster = in_cluster AND name = in_name;
    IF NOT FOUND AND in_name IS NOT NULL THEN
        INSERT INTO pogo.scopes (cluster, name) VALUES (in_cluster, in_name) RETURNING id INTO out_scope;
        INSERT INTO pogo.counters (scope, name) VALUES (out_scope, 'token'), (out_scope, 'collected'), (out_scope, 'first');
        INSERT INTO pogo.log (scope, revision) VALUES (out_scope, 0);
    END IF;
    CALL pogo.confirm_v1();
END $$;

-- Returns the generation, and what a process needs to detect a loss of data. The process has read up to the entry
-- `in_read`, has written `in_written` as `in_author`, and has seen the record `in_key` at `in_revision`.
CREATE PROCEDURE pogo.generation_v1(
    in_server text, in_scope integer, in_cluster text, in_read bigint DEFAULT NULL,
    in_author bytea DEFAULT NULL, in_written bigint DEFAULT NULL, in_key bytea DEFAULT NULL, in_revision bigint DEFAULT NULL,
    INOUT out_generation bytea DEFAULT NULL, INOUT newest bigint DEFAULT NULL, INOUT label text DEFAULT NULL,
    INOUT lacks_witness boolean DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    out_generation := coalesce((SELECT generation FROM pogo.clusters WHERE name = in_cluster), '');
    newest := pogo.newest_v1(in_scope);
    label := (SELECT extract(epoch FROM at)::text FROM pogo.log WHERE scope = in_scope AND revision = in_read);
    lacks_witness := (
        in_written > newest
        OR EXISTS (SELECT FROM pogo.log
            WHERE scope = in_scope AND revision = in_written AND convert_to(author, 'UTF8') IS DISTINCT FROM in_author)
        -- A later garbage collection explains a missing record.
        OR in_revision > coalesce(
            (SELECT revision FROM pogo.records WHERE scope = in_scope AND key = in_key),
            (SELECT value FROM pogo.counters WHERE scope = in_scope AND name = 'collected'))
    ) IS TRUE;
    CALL pogo.confirm_v1();
END $$;

-- Replaces the generation, which ends every session of the cluster.
CREATE PROCEDURE pogo.set_generation_v1(
    in_server text, in_scope integer, in_cluster text, in_expected bytea, in_next bytea, in_pause_ms bigint,
    INOUT is_set boolean DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    UPDATE pogo.clusters SET generation = in_next WHERE name = in_cluster AND generation = in_expected;
    is_set := FOUND;
    IF is_set THEN
        -- The writes of the old generation must commit first.
        PERFORM FROM pogo.scopes WHERE cluster = in_cluster ORDER BY id FOR UPDATE;
        IF in_pause_ms > 0 THEN PERFORM pogo.pause_claims_v1(in_cluster, in_pause_ms * interval '1ms'); END IF;
    END IF;
    CALL pogo.confirm_v1();
END $$;
