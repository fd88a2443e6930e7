
-- The upper half of a member's connection number is the newest schema version that it knows. It is 0 for 0.6.0.
CREATE FUNCTION pogo.knows_rows_v2(in_connection bigint) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT in_connection >> 32 >= 2
$$;

-- An older member would start each sharded entity as an empty child. Its join or reconnection has locked the scope.
CREATE FUNCTION pogo.refuse_older_member_v2() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    sharded CONSTANT text := (SELECT min(kind) FROM pogo.homes WHERE scope = NEW.scope);
BEGIN
    IF sharded IS NOT NULL AND NOT pogo.knows_rows_v2(NEW.connection) THEN
        RAISE 'the kind "%" is sharded, which Pogo 0.6.0 does not support: upgrade this member', sharded USING ERRCODE = 'PO004';
    END IF;
    RETURN NEW;
END $$;

CREATE TRIGGER refuse_older_member BEFORE INSERT OR UPDATE OF connection ON pogo.members
FOR EACH ROW EXECUTE FUNCTION pogo.refuse_older_member_v2();

-- Prepares a locked scope for its first sharded kind. Fails with PO005 if an older member is live.
CREATE FUNCTION pogo.exclude_older_members_v2(in_scope integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    live text;
BEGIN
    SELECT string_agg(m.name, ', ' ORDER BY m.name) INTO live FROM pogo.members m JOIN pogo.leases l USING (scope, session)
    WHERE scope = in_scope AND NOT pogo.knows_rows_v2(m.connection) AND l.renewed_at + l.ttl > clock_timestamp();
    IF live IS NOT NULL THEN
        RAISE 'a sharded kind needs every member to be newer than 0.6.0: first upgrade or stop %', live USING ERRCODE = 'PO005';
    END IF;

    -- No member may be left to expire the others. Their claims must stay until then, so they are only fenced.
    UPDATE pogo.members SET connection = (1::bigint << 32) - 1 WHERE scope = in_scope AND NOT pogo.knows_rows_v2(connection);
END $$;

-- Returns whether a child whose id starts with `KIND/` is neither stopped nor finished.
CREATE FUNCTION pogo.has_children_v2(in_scope integer, in_kind text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM pogo.records
        WHERE scope = in_scope
            AND key >= convert_to('spec/' || in_kind || '/', 'UTF8') AND key < convert_to('spec/' || in_kind || '0', 'UTF8')
            -- A tombstone is its stamp and one byte. A stamp is three varints and the stage, which is 2 after a completion.
            AND length(value) > length(stamp) + 1 AND encode(stamp, 'hex') !~ '^(([89a-f].)*[0-7].){3}02$');
END $$;

-- Shards the kinds, and returns all sharded kinds. If one has live children, the result lacks it, and nothing is stored.
CREATE PROCEDURE pogo.homes_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_kinds text[], in_shards bigint[], INOUT out_kinds text[] DEFAULT NULL, INOUT out_shards integer[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);

    FOR i IN 1 .. cardinality(in_kinds) LOOP
        CONTINUE WHEN EXISTS (SELECT FROM pogo.homes WHERE scope = in_scope AND kind = in_kinds[i]);
        PERFORM pogo.lock_session_v1(in_scope, in_generation, in_session, NULL);
        CONTINUE WHEN pogo.has_children_v2(in_scope, in_kinds[i]);

        IF NOT EXISTS (SELECT FROM pogo.homes WHERE scope = in_scope) THEN
            PERFORM pogo.exclude_older_members_v2(in_scope);
            INSERT INTO pogo.row_epochs (scope) VALUES (in_scope) ON CONFLICT DO NOTHING;
        END IF;
        INSERT INTO pogo.homes (scope, kind, shards) VALUES (in_scope, in_kinds[i], in_shards[i]) ON CONFLICT DO NOTHING;
    END LOOP;

    SELECT coalesce(array_agg(kind ORDER BY kind), '{}'), coalesce(array_agg(shards ORDER BY kind), '{}')
    INTO out_kinds, out_shards FROM pogo.homes WHERE scope = in_scope;

    -- The member will refuse to start, so its previous release must be able to return.
    IF NOT in_kinds <@ out_kinds THEN ROLLBACK; END IF;
    CALL pogo.confirm_v1();
END $$;

CREATE PROCEDURE pogo.has_homes_v2(in_server text, in_scope integer, INOUT has_homes boolean DEFAULT NULL) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    has_homes := EXISTS (SELECT FROM pogo.homes WHERE scope = in_scope);
    COMMIT;
END $$;
