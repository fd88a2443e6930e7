
-- Applies each change whose row has the tag in `in_expected`. If that is null, the row must be missing, as it was in the
-- epoch in `in_epochs`. The ids are sorted, so that two batches cannot deadlock.
--
-- A change without a new tag only confirms. One with a tag and without notes writes a tombstone. A null value is kept.
-- Only an import changes the rows of a closed kind. Without `in_waits`, the result for a locked row is null.
CREATE PROCEDURE pogo.commit_rows_v3(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_ids text[], in_kinds text[], in_shards bigint[], in_expected bigint[], in_epochs bigint[], in_tags bigint[],
    in_dues bigint[], in_flags bigint[], in_strikes bigint[], in_values bytea[], in_notes bytea[], in_holds_ms bigint[],
    in_is_import boolean, in_waits boolean, INOUT applied boolean[] DEFAULT '{}',
    INOUT out_counter text DEFAULT NULL, INOUT out_commits bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    tombstone_epoch bigint;
    inserted integer[] := '{}';
    refused integer;
    is_applied boolean;
    has_written boolean := false;
    closed_kinds text[];
    witness record;
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);

    closed_kinds := ARRAY(SELECT kind FROM pogo.homes WHERE scope = in_scope AND is_closed AND NOT in_is_import);

    FOR i IN 1 .. cardinality(in_ids) LOOP
        IF in_kinds[i] = ANY (closed_kinds) THEN
            applied := array_append(applied, false);
            CONTINUE;
        END IF;

        tombstone_epoch := NULL;
        IF in_tags[i] IS NOT NULL AND in_notes[i] IS NULL THEN
            -- Until an inserted tombstone commits, loads still miss the row. The lock keeps them in its epoch.
            PERFORM FROM pogo.row_epochs WHERE scope = in_scope AND in_expected[i] IS NULL FOR KEY SHARE;
            tombstone_epoch := coalesce((SELECT epoch FROM pogo.row_epochs WHERE scope = in_scope), 0);
        END IF;

        IF in_tags[i] IS NULL AND (in_holds_ms[i] IS NULL OR in_expected[i] IS NULL) THEN
            is_applied := in_expected[i] IS NOT DISTINCT FROM
                (SELECT tag FROM pogo.entity_rows WHERE scope = in_scope AND id = in_ids[i]);
            applied := array_append(applied, is_applied);
            CONTINUE;
        END IF;

        IF in_waits THEN PERFORM FROM pogo.entity_rows WHERE scope = in_scope AND id = in_ids[i] FOR NO KEY UPDATE; END IF;

        IF in_expected[i] IS NULL THEN
            INSERT INTO pogo.entity_rows (scope, id, kind, shard, tag, due, flags, strikes, value, notes, deleted_in)
            VALUES (in_scope, in_ids[i], in_kinds[i], in_shards[i], in_tags[i], in_dues[i], in_flags[i], in_strikes[i],
                coalesce(in_values[i], ''), coalesce(in_notes[i], ''), tombstone_epoch)
            ON CONFLICT DO NOTHING;
            IF FOUND THEN inserted := array_append(inserted, i); END IF;
        ELSIF in_tags[i] IS NULL THEN
            PERFORM FROM pogo.entity_rows WHERE scope = in_scope AND id = in_ids[i] AND tag = in_expected[i]
            FOR NO KEY UPDATE SKIP LOCKED;
        ELSE
            UPDATE pogo.entity_rows
            SET tag = in_tags[i], due = in_dues[i], flags = in_flags[i], strikes = in_strikes[i],
                value = coalesce(in_values[i], value), notes = coalesce(in_notes[i], ''), deleted_in = tombstone_epoch
            WHERE ctid = (
                SELECT ctid FROM pogo.entity_rows WHERE scope = in_scope AND id = in_ids[i] AND tag = in_expected[i]
                FOR NO KEY UPDATE SKIP LOCKED);
        END IF;

        IF NOT FOUND THEN
            -- A row that still has the expected tag was skipped.
            PERFORM FROM pogo.entity_rows WHERE scope = in_scope AND id = in_ids[i] AND tag = in_expected[i];
            applied := array_append(applied, CASE WHEN NOT FOUND THEN false END);
            CONTINUE;
        END IF;
        applied := array_append(applied, true);
        has_written := true;

        IF in_holds_ms[i] IS NOT NULL THEN
            UPDATE pogo.entity_rows
            SET held_by = CASE WHEN in_holds_ms[i] > 0 THEN in_session END,
                held_until = now() + nullif(in_holds_ms[i], 0) * interval '1ms'
            WHERE scope = in_scope AND id = in_ids[i];
        END IF;
    END LOOP;

    -- An insert may have waited for the purge of its tombstone. Only a later statement sees the horizon of that purge.
    IF cardinality(inserted) > 0 THEN
        FOR refused IN
            SELECT n FROM unnest(inserted) n
            WHERE (in_epochs[n] > (SELECT horizon FROM pogo.row_epochs WHERE scope = in_scope)) IS NOT TRUE
                OR in_kinds[n] <> ALL (ARRAY(SELECT kind FROM pogo.homes WHERE scope = in_scope))
        LOOP
            DELETE FROM pogo.entity_rows WHERE scope = in_scope AND id = in_ids[refused];
            applied[refused] := false;
        END LOOP;
    END IF;

    -- Other entities wait for none of these locks, so a write needs no second commit to confirm it.
    IF has_written THEN
        witness := pogo.count_commit_v3(in_scope, in_session);
        out_counter := witness.out_counter;
        out_commits := witness.out_commits;

        SET LOCAL synchronous_commit = on;
        SET LOCAL client_min_messages = warning;
        COMMIT;
    ELSE
        CALL pogo.confirm_v1();
    END IF;
END $$;
