
-- Closes the kinds in `in_kinds`, and opens all others.
CREATE PROCEDURE pogo.close_kinds_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint, in_kinds text[]
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.lock_session_v1(in_scope, in_generation, in_session, NULL);
    UPDATE pogo.homes SET is_closed = NOT is_closed WHERE scope = in_scope AND is_closed <> (kind = ANY (in_kinds));
    CALL pogo.confirm_v1();
END $$;

-- Counts the rows of each kind, up to `in_limit` for each figure. A larger total is estimated from a sample of pages.
-- Each item of `out_flags` belongs to the kind with that position in `flag_kinds`.
CREATE PROCEDURE pogo.census_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_overdue_before bigint, in_limit bigint,
    INOUT out_kinds text[] DEFAULT '{}', INOUT out_shards integer[] DEFAULT '{}', INOUT out_closed boolean[] DEFAULT '{}',
    INOUT totals bigint[] DEFAULT '{}', INOUT overdue bigint[] DEFAULT '{}',
    INOUT flag_kinds integer[] DEFAULT '{}', INOUT out_flags integer[] DEFAULT '{}', INOUT flag_counts bigint[] DEFAULT '{}'
) LANGUAGE plpgsql AS $$
DECLARE
    sampled_bytes CONSTANT real := 4 << 20;
    percent real;
    home record;
    flagged record;
    total bigint;
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);
    SET LOCAL plan_cache_mode = force_custom_plan;

    FOR home IN SELECT kind, shards, is_closed FROM pogo.homes WHERE scope = in_scope ORDER BY kind LOOP
        FOR flagged IN
            SELECT flags, count(*) AS size FROM (
                SELECT flags FROM pogo.entity_rows WHERE scope = in_scope AND kind = home.kind AND flags <> 0 LIMIT in_limit
            ) first GROUP BY flags ORDER BY flags
        LOOP
            flag_kinds := array_append(flag_kinds, cardinality(out_kinds));
            out_flags := array_append(out_flags, flagged.flags);
            flag_counts := array_append(flag_counts, flagged.size);
        END LOOP;

        SELECT count(*) INTO total FROM (
            SELECT FROM pogo.entity_rows
            WHERE scope = in_scope AND id >= home.kind || '/' AND id < home.kind || '0' AND length(value) > 0 LIMIT in_limit
        ) first;
        IF total = in_limit THEN
            percent := least(100, 100 * sampled_bytes / pg_relation_size('pogo.entity_rows'));
            SELECT greatest(count(*) * 100 / percent, in_limit) INTO total
            FROM pogo.entity_rows TABLESAMPLE SYSTEM (percent) REPEATABLE (0)
            WHERE scope = in_scope AND starts_with(id, home.kind || '/') AND length(value) > 0;
        END IF;

        out_kinds := array_append(out_kinds, home.kind);
        out_shards := array_append(out_shards, home.shards);
        out_closed := array_append(out_closed, home.is_closed);
        totals := array_append(totals, total);
        overdue := array_append(overdue, (
            SELECT count(*) FROM (
                SELECT FROM generate_series(0, home.shards - 1) wanted, LATERAL (
                    SELECT FROM pogo.entity_rows
                    WHERE scope = in_scope AND kind = home.kind AND shard = wanted AND due > 0 AND due < in_overdue_before
                        AND flags = 0
                    LIMIT in_limit
                ) late LIMIT in_limit
            ) first));
    END LOOP;
    COMMIT;
END $$;

-- The ids of a kind's rows are in two ranges: those of its entities, and those of their forks.
CREATE FUNCTION pogo.some_rows_v2(in_scope integer, in_kind text, in_limit integer) RETURNS SETOF text LANGUAGE sql STABLE AS $$
    SELECT r.id FROM unnest(ARRAY[in_kind, in_kind || '@fork']) prefix, LATERAL (
        SELECT id FROM pogo.entity_rows
        WHERE scope = in_scope AND id >= prefix || '/' AND id < prefix || '0' AND kind = in_kind LIMIT in_limit
    ) r
$$;

-- Removes a batch of the rows of a kind that no member runs.
CREATE PROCEDURE pogo.erase_rows_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_kind text, INOUT erased bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);

    DELETE FROM pogo.entity_rows WHERE scope = in_scope AND id = ANY (ARRAY(SELECT pogo.some_rows_v2(in_scope, in_kind, 10000)));
    GET DIAGNOSTICS erased = ROW_COUNT;
    CALL pogo.confirm_v1();
END $$;

CREATE PROCEDURE pogo.remove_home_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint, in_kind text
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.lock_session_v1(in_scope, in_generation, in_session, NULL);

    DELETE FROM pogo.homes
    WHERE scope = in_scope AND kind = in_kind AND NOT EXISTS (SELECT pogo.some_rows_v2(in_scope, in_kind, 1));
    CALL pogo.confirm_v1();
END $$;
