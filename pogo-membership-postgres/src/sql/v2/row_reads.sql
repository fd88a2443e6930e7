
-- The requests for rows use neither the scope's lock nor the log. Tags reject late writes, so any connection of a session
-- may send them. A result ends with the row with which its contents reach `in_bytes`.

-- Reads rows. The tag of a missing row is null, and so is the value of a tombstone. If there is
-- `in_new_tag`, the first row gets that tag beforehand.
CREATE PROCEDURE pogo.load_rows_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_ids text[], in_confirm boolean, in_bytes bigint, in_new_tag bigint,
    INOUT out_epoch bigint DEFAULT 0, INOUT time_ms bigint DEFAULT NULL, INOUT out_tags bigint[] DEFAULT '{}',
    INOUT out_dues bigint[] DEFAULT '{}', INOUT out_flags integer[] DEFAULT '{}', INOUT out_strikes smallint[] DEFAULT '{}',
    INOUT out_values bytea[] DEFAULT '{}', INOUT out_notes bytea[] DEFAULT '{}', INOUT held_ms bigint[] DEFAULT '{}',
    INOUT closed_kinds text[] DEFAULT '{}'
) LANGUAGE plpgsql AS $$
DECLARE
    stored record;
    bytes bigint := 0;
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);

    IF in_new_tag IS NOT NULL THEN
        UPDATE pogo.entity_rows SET tag = in_new_tag WHERE scope = in_scope AND id = in_ids[1] AND deleted_in IS NULL;
    END IF;

    -- This precedes the rows. If a kind is open here, they include all that its restore has written.
    closed_kinds := ARRAY(SELECT kind FROM pogo.homes WHERE scope = in_scope AND is_closed);

    -- One statement reads the epoch and the rows, so that no purge comes between them.
    FOR stored IN
        SELECT r.*, coalesce((SELECT epoch FROM pogo.row_epochs WHERE scope = in_scope), 0) AS epoch
        FROM unnest(in_ids) WITH ORDINALITY AS wanted (id, position)
        -- The limit keeps the planner from choosing a join that reads the whole scope.
        LEFT JOIN LATERAL (
            SELECT tag, due, flags, strikes, CASE WHEN deleted_in IS NULL THEN value END AS value, notes, held_by, held_until
            FROM pogo.entity_rows WHERE scope = in_scope AND id = wanted.id LIMIT 1
        ) r ON true ORDER BY position
    LOOP
        out_epoch := stored.epoch;
        out_tags := array_append(out_tags, stored.tag);
        out_dues := array_append(out_dues, stored.due);
        out_flags := array_append(out_flags, stored.flags);
        out_strikes := array_append(out_strikes, stored.strikes);
        out_values := array_append(out_values, stored.value);
        out_notes := array_append(out_notes, stored.notes);

        IF stored.held_by <> in_session AND stored.held_until > now() THEN
            held_ms := array_append(held_ms, (
                SELECT ceil(extract(epoch FROM stored.held_until - now()) * 1000)::bigint
                FROM pogo.members WHERE scope = in_scope AND session = stored.held_by));
        ELSE
            held_ms := array_append(held_ms, NULL);
        END IF;

        bytes := bytes + coalesce(length(stored.value) + length(stored.notes), 0);
        EXIT WHEN bytes >= in_bytes;
    END LOOP;

    -- A failover could undo the epoch of a missing row, and the insert would then pass a later purge.
    IF in_confirm OR array_position(out_tags, NULL) IS NOT NULL THEN CALL pogo.confirm_v1(); ELSE COMMIT; END IF;
    time_ms := floor(extract(epoch FROM clock_timestamp()) * 1000);
END $$;

-- Returns whether a bitmap includes a shard.
CREATE FUNCTION pogo.has_shard_v2(in_bitmap bytea, in_shard integer) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN in_shard < length(in_bitmap) * 8 THEN get_bit(in_bitmap, in_shard) = 1 ELSE false END
$$;

-- Finds the due rows of each query. `out_queries` has the position of each row's query. The result is only a hint, so it
-- is not confirmed.
CREATE PROCEDURE pogo.due_rows_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_kinds text[], in_shards bytea[], in_untils bigint[], in_after_dues bigint[], in_after_ids text[], in_limits bigint[],
    INOUT out_queries integer[] DEFAULT '{}', INOUT out_ids text[] DEFAULT '{}', INOUT out_tags bigint[] DEFAULT '{}',
    INOUT out_dues bigint[] DEFAULT '{}', INOUT out_flags integer[] DEFAULT '{}', INOUT out_strikes smallint[] DEFAULT '{}'
) LANGUAGE plpgsql AS $$
DECLARE
    per_shard bigint;
    page record;
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);
    -- Only the index of due rows has the order that each shard needs.
    SET LOCAL enable_sort = off;

    FOR i IN 1 .. cardinality(in_kinds) LOOP
        -- Rows are spread evenly, so a few of each shard usually suffice. If all those of one shard are used, it may have more.
        per_shard := 2 * in_limits[i] / greatest(bit_count(in_shards[i]), 1) + 8;
        LOOP
            SELECT count(*)::integer AS size, max(of_shard) AS most,
                array_agg(id ORDER BY due, id) AS ids, array_agg(tag ORDER BY due, id) AS tags, array_agg(due ORDER BY due) AS dues,
                array_agg(flags ORDER BY due, id) AS flags, array_agg(strikes ORDER BY due, id) AS strikes
            INTO page FROM (
                SELECT *, count(*) OVER (PARTITION BY shard) AS of_shard FROM (
                    SELECT r.* FROM generate_series(0, length(in_shards[i]) * 8 - 1) wanted, LATERAL (
                        SELECT shard, id, tag, due, flags, strikes FROM pogo.entity_rows
                        WHERE scope = in_scope AND kind = in_kinds[i] AND shard = wanted AND due <= in_untils[i]
                            AND (due, id) > (in_after_dues[i], in_after_ids[i])
                        ORDER BY due, id LIMIT per_shard
                    ) r WHERE pogo.has_shard_v2(in_shards[i], wanted) ORDER BY due, id LIMIT in_limits[i]
                ) earliest
            ) counted;

            EXIT WHEN page.size = 0 OR page.most < per_shard;
            per_shard := per_shard * 4;
        END LOOP;

        out_queries := out_queries || array_fill(i - 1, ARRAY[page.size]);
        out_ids := out_ids || page.ids;
        out_tags := out_tags || page.tags;
        out_dues := out_dues || page.dues;
        out_flags := out_flags || page.flags;
        out_strikes := out_strikes || page.strikes;
    END LOOP;
    COMMIT;
END $$;

-- Lists the rows of a kind from `in_first` to `in_last`. A null bitmap includes all shards.
CREATE PROCEDURE pogo.page_rows_v2(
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
    -- The flags decide which index to use.
    SET LOCAL plan_cache_mode = force_custom_plan;
    SET LOCAL enable_sort = off;

    FOR stored IN
        SELECT id, tag, due, flags, strikes, CASE WHEN in_with_values THEN value ELSE '' END AS value, notes
        FROM pogo.entity_rows
        WHERE scope = in_scope AND kind = in_kind AND id BETWEEN in_first AND in_last AND deleted_in IS NULL
            AND (in_flags = 0 OR flags <> 0 AND flags & in_flags <> 0)
            AND (in_shards IS NULL OR pogo.has_shard_v2(in_shards, shard))
        ORDER BY id LIMIT in_limit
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
