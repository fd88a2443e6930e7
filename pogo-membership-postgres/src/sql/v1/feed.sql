
CREATE PROCEDURE pogo.members_v1(
    in_server text, in_scope integer, INOUT newest bigint DEFAULT NULL, INOUT registrations bytea[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    newest := pogo.newest_v1(in_scope);
    registrations := ARRAY(SELECT registration FROM pogo.members WHERE scope = in_scope);
    CALL pogo.confirm_v1();
END $$;

CREATE PROCEDURE pogo.segments_v1(
    in_server text, in_scope integer, in_session text, INOUT out_values bytea[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    out_values := ARRAY(SELECT value FROM pogo.segments WHERE scope = in_scope AND session = in_session ORDER BY number);
    CALL pogo.confirm_v1();
END $$;

-- Returns the records from the key `in_from` on, in the form of the log, up to about 1 MiB. A join gets summaries
-- instead of states. `next_key` is null after the last page.
CREATE PROCEDURE pogo.scan_v1(
    in_server text, in_scope integer, in_from bytea, in_limit bigint, in_is_join boolean,
    INOUT revisions bigint[] DEFAULT '{}', INOUT fields bytea[] DEFAULT '{}', INOUT payloads bytea[] DEFAULT '{}',
    INOUT next_key bytea DEFAULT NULL, INOUT newest bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    bytes_left integer := 1 << 20;
    stored record;
BEGIN
    CALL pogo.begin_v1(in_server);
    FOR stored IN
        SELECT key, revision,
            CASE WHEN in_is_join AND summary IS NOT NULL THEN '~'::bytea ELSE '/' END AS tag,
            CASE WHEN in_is_join AND summary IS NOT NULL THEN summary ELSE value END AS payload
        FROM pogo.records WHERE scope = in_scope AND key >= in_from ORDER BY key LIMIT in_limit + 1
    LOOP
        IF bytes_left <= 0 OR cardinality(fields) = in_limit THEN
            next_key := stored.key;
            EXIT;
        END IF;
        revisions := array_append(revisions, stored.revision);
        fields := array_append(fields, stored.tag || stored.key);
        payloads := array_append(payloads, stored.payload);
        bytes_left := bytes_left - length(stored.payload);
    END LOOP;
    newest := pogo.newest_v1(in_scope);
    CALL pogo.confirm_v1();
END $$;

-- Returns the entries after `in_after`, up to about 1 MiB. `counts` has the number of changes in each entry.
CREATE PROCEDURE pogo.feed_v1(
    in_server text, in_scope integer, in_after bigint, in_limit bigint,
    INOUT revisions bigint[] DEFAULT '{}', INOUT labels text[] DEFAULT '{}', INOUT counts integer[] DEFAULT '{}',
    INOUT out_fields bytea[] DEFAULT '{}', INOUT out_payloads bytea[] DEFAULT '{}', INOUT has_more boolean DEFAULT false
) LANGUAGE plpgsql AS $$
DECLARE
    bytes_left integer := 1 << 20;
    entry record;
    item bytea;
BEGIN
    CALL pogo.begin_v1(in_server);
    FOR entry IN SELECT * FROM pogo.log WHERE scope = in_scope AND revision > in_after ORDER BY revision LIMIT in_limit + 1 LOOP
        has_more := bytes_left <= 0 OR cardinality(revisions) = in_limit;
        EXIT WHEN has_more;
        revisions := array_append(revisions, entry.revision);
        labels := array_append(labels, extract(epoch FROM entry.at)::text);
        counts := array_append(counts, cardinality(entry.fields));
        -- Unlike a concatenation, an append does not copy the array.
        FOREACH item IN ARRAY entry.fields LOOP
            out_fields := array_append(out_fields, item);
        END LOOP;
        FOREACH item IN ARRAY entry.payloads LOOP
            out_payloads := array_append(out_payloads, item);
            bytes_left := bytes_left - length(item);
        END LOOP;
    END LOOP;
    -- An idle poll has no result to confirm, and so writes nothing.
    IF cardinality(revisions) > 0 THEN CALL pogo.confirm_v1(); ELSE COMMIT; END IF;
END $$;

-- Returns the current values of the records that the log names after a position, up to about 4 MiB. The position is an
-- entry and a number of fields of the next one. `behind` counts the remaining entries, and is null if the next was trimmed.
-- The function is stable, so all its queries see the same instant.
CREATE FUNCTION pogo.changed_records_v1(
    in_scope integer, INOUT entry bigint, INOUT done bigint, OUT behind bigint, OUT keys bytea[], OUT out_values bytea[]
) LANGUAGE plpgsql STABLE AS $$
DECLARE
    newest bigint := pogo.newest_v1(in_scope);
    bytes_left integer := 4 << 20;
    changes bytea[];
    field bytea;
    stored bytea;
BEGIN
    entry := coalesce(entry, newest);
    keys := '{}';
    out_values := '{}';
    <<entries>>
    WHILE entry < newest LOOP
        SELECT fields[done + 1:] INTO changes FROM pogo.log WHERE scope = in_scope AND revision = entry + 1;
        IF NOT FOUND THEN RETURN; END IF;
        FOREACH field IN ARRAY changes LOOP
            EXIT entries WHEN bytes_left <= 0 OR cardinality(keys) = 2000;
            IF substr(field, 1, 1) IN ('/', '~', '!') AND substr(field, 2) <> ALL (keys) THEN
                stored := (SELECT value FROM pogo.records WHERE scope = in_scope AND key = substr(field, 2));
                keys := array_append(keys, substr(field, 2));
                out_values := array_append(out_values, stored);
                bytes_left := bytes_left - coalesce(length(stored), 0);
            END IF;
            done := done + 1;
        END LOOP;
        entry := entry + 1;
        done := 0;
    END LOOP;
    behind := newest - entry;
END $$;

CREATE PROCEDURE pogo.reread_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    INOUT entry bigint, INOUT done bigint,
    INOUT behind bigint DEFAULT NULL, INOUT keys bytea[] DEFAULT NULL, INOUT out_values bytea[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    SELECT * INTO entry, done, behind, keys, out_values FROM pogo.changed_records_v1(in_scope, entry, done);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, in_connection);
    CALL pogo.confirm_v1();
END $$;
