
-- The statistics know nothing of a new scope or kind, so the planner expects one row from any index. Each query that could use
-- two indexes therefore asks for an order that only the right one has, and sorting is disabled. `BETWEEN` keeps the planner
-- from removing the kind from that order.

-- Counts the rows of each kind, up to `in_limit` for each figure. A larger total is estimated from a sample of pages.
-- Each item of `out_flags` belongs to the kind with that position in `flag_kinds`.
CREATE OR REPLACE PROCEDURE pogo.census_v2(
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
    SET LOCAL enable_sort = off;
    SET LOCAL enable_incremental_sort = off;

    FOR home IN SELECT kind, shards, is_closed FROM pogo.homes WHERE scope = in_scope ORDER BY kind LOOP
        FOR flagged IN
            SELECT flags, count(*) AS size FROM (
                SELECT flags FROM pogo.entity_rows WHERE scope = in_scope AND kind BETWEEN home.kind AND home.kind AND flags <> 0
                ORDER BY kind, id LIMIT in_limit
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
                    ORDER BY due, id LIMIT in_limit
                ) late LIMIT in_limit
            ) first));
    END LOOP;
    COMMIT;
END $$;

-- Lists the rows of a kind from `in_first` to `in_last`. A null bitmap includes all shards.
CREATE OR REPLACE PROCEDURE pogo.page_rows_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_kind text, in_first text, in_last text, in_shards bytea, in_flags bigint, in_with_values boolean,
    in_limit bigint, in_bytes bigint,
    INOUT out_ids text[] DEFAULT '{}', INOUT out_tags bigint[] DEFAULT '{}',
    INOUT out_dues bigint[] DEFAULT '{}', INOUT out_flags integer[] DEFAULT '{}', INOUT out_strikes smallint[] DEFAULT '{}',
    INOUT out_values bytea[] DEFAULT '{}', INOUT out_notes bytea[] DEFAULT '{}'
) LANGUAGE plpgsql AS $$
DECLARE
    stored record;
    bytes bigint := 0;
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);
    SET LOCAL enable_sort = off;
    SET LOCAL enable_incremental_sort = off;

    -- Only one of the branches runs. The first uses the primary key, and the second the index of flagged rows.
    FOR stored IN
        SELECT id, tag, due, flags, strikes, CASE WHEN in_with_values THEN value ELSE '' END AS value, notes FROM (
            (SELECT * FROM pogo.entity_rows
            WHERE in_flags = 0 AND scope = in_scope AND kind = in_kind AND id BETWEEN in_first AND in_last
                AND deleted_in IS NULL AND (in_shards IS NULL OR pogo.has_shard_v2(in_shards, shard))
            ORDER BY id LIMIT in_limit)
            UNION ALL
            (SELECT * FROM pogo.entity_rows
            WHERE in_flags <> 0 AND flags <> 0 AND flags & in_flags <> 0
                AND scope = in_scope AND kind BETWEEN in_kind AND in_kind AND id BETWEEN in_first AND in_last
                AND deleted_in IS NULL AND (in_shards IS NULL OR pogo.has_shard_v2(in_shards, shard))
            ORDER BY kind, id LIMIT in_limit)
        ) page
    LOOP
        out_ids := array_append(out_ids, stored.id);
        out_tags := array_append(out_tags, stored.tag);
        out_dues := array_append(out_dues, stored.due);
        out_flags := array_append(out_flags, stored.flags);
        out_strikes := array_append(out_strikes, stored.strikes);
        out_values := array_append(out_values, stored.value);
        out_notes := array_append(out_notes, stored.notes);

        bytes := bytes + length(stored.value) + length(stored.notes);
        EXIT WHEN bytes >= in_bytes;
    END LOOP;
    CALL pogo.confirm_v1();
END $$;

-- Removes up to `in_limit` rows of a kind that no member runs. It ends with the row with which their values reach `in_bytes`.
CREATE PROCEDURE pogo.erase_rows_v3(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_kind text, in_limit bigint, in_bytes bigint, INOUT erased bigint DEFAULT 0
) LANGUAGE plpgsql AS $$
DECLARE
    doomed text;
    size integer;
    bytes bigint := 0;
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);

    FOR doomed IN SELECT * FROM pogo.some_rows_v2(in_scope, in_kind, in_limit::integer) LOOP
        DELETE FROM pogo.entity_rows WHERE scope = in_scope AND id = doomed RETURNING length(value) INTO size;
        erased := erased + 1;
        bytes := bytes + coalesce(size, 0);
        EXIT WHEN erased >= in_limit OR bytes > in_bytes;
    END LOOP;
    CALL pogo.confirm_v1();
END $$;
