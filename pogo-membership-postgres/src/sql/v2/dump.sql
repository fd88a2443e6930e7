
-- A dump with rows calls these functions in one `REPEATABLE READ` transaction. A page ends with the item with which it
-- reaches `in_bytes`, so only an empty page is the last.

CREATE FUNCTION pogo.dump_homes_v2(in_scope integer, OUT out_kinds text[], OUT out_shards integer[]) LANGUAGE sql STABLE AS $$
    SELECT coalesce(array_agg(kind ORDER BY kind), '{}'), coalesce(array_agg(shards ORDER BY kind), '{}')
    FROM pogo.homes WHERE scope = in_scope
$$;

CREATE FUNCTION pogo.dump_records_v2(
    in_scope integer, in_after bytea, in_limit bigint, in_bytes bigint, OUT keys bytea[], OUT out_values bytea[]
) LANGUAGE sql STABLE AS $$
    SELECT coalesce(array_agg(key ORDER BY key), '{}'), coalesce(array_agg(value ORDER BY key), '{}') FROM (
        SELECT key, value, sum(length(value)) OVER (ORDER BY key) - length(value) AS earlier_bytes
        FROM (SELECT key, value FROM pogo.records WHERE scope = in_scope AND key > in_after ORDER BY key LIMIT in_limit) next
    ) page WHERE earlier_bytes < in_bytes
$$;

CREATE FUNCTION pogo.dump_rows_v2(
    in_scope integer, in_after text, in_limit bigint, in_bytes bigint,
    OUT out_ids text[], OUT out_tags bigint[], OUT out_dues bigint[], OUT out_flags integer[], OUT out_strikes smallint[],
    OUT out_values bytea[], OUT out_notes bytea[]
) LANGUAGE plpgsql STABLE AS $$
DECLARE
    stored record;
    bytes bigint := 0;
BEGIN
    SELECT '{}', '{}', '{}', '{}', '{}', '{}', '{}' INTO out_ids, out_tags, out_dues, out_flags, out_strikes, out_values, out_notes;

    FOR stored IN
        SELECT id, tag, due, flags, strikes, value, notes FROM pogo.entity_rows
        WHERE scope = in_scope AND id > in_after AND deleted_in IS NULL ORDER BY id LIMIT in_limit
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
END $$;

-- Waits until no failover can undo what a dump has read.
CREATE PROCEDURE pogo.confirm_dump_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);
    CALL pogo.confirm_v1();
END $$;
