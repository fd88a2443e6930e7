
-- Applies each change whose row has the tag in `in_expected`. If that is null, the row must be missing, as it was in the
-- epoch in `in_epochs`. The ids are sorted, so that two batches cannot deadlock.
--
-- A change without a new tag only confirms. One with a tag and without notes writes a tombstone. A null value is kept.
-- Only an import changes the rows of a closed kind.
CREATE PROCEDURE pogo.commit_rows_v2(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_ids text[], in_kinds text[], in_shards bigint[], in_expected bigint[], in_epochs bigint[], in_tags bigint[],
    in_dues bigint[], in_flags bigint[], in_strikes bigint[], in_values bytea[], in_notes bytea[], in_holds_ms bigint[],
    in_is_import boolean, INOUT applied boolean[] DEFAULT '{}'
) LANGUAGE plpgsql AS $$
DECLARE
    tombstone_epoch bigint;
    inserted integer[] := '{}';
    refused integer;
    closed_kinds text[];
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

        IF in_tags[i] IS NULL THEN
            PERFORM WHERE in_expected[i] IS NOT DISTINCT FROM
                (SELECT tag FROM pogo.entity_rows WHERE scope = in_scope AND id = in_ids[i]);
        ELSIF in_expected[i] IS NULL THEN
            INSERT INTO pogo.entity_rows (scope, id, kind, shard, tag, due, flags, strikes, value, notes, deleted_in)
            VALUES (in_scope, in_ids[i], in_kinds[i], in_shards[i], in_tags[i], in_dues[i], in_flags[i], in_strikes[i],
                coalesce(in_values[i], ''), coalesce(in_notes[i], ''), tombstone_epoch)
            ON CONFLICT DO NOTHING;
            IF FOUND THEN inserted := array_append(inserted, i); END IF;
        ELSE
            UPDATE pogo.entity_rows
            SET tag = in_tags[i], due = in_dues[i], flags = in_flags[i], strikes = in_strikes[i],
                value = coalesce(in_values[i], value), notes = coalesce(in_notes[i], ''), deleted_in = tombstone_epoch
            WHERE scope = in_scope AND id = in_ids[i] AND tag = in_expected[i];
        END IF;
        applied := array_append(applied, FOUND);

        IF FOUND AND in_holds_ms[i] IS NOT NULL THEN
            UPDATE pogo.entity_rows
            SET held_by = CASE WHEN in_holds_ms[i] > 0 THEN in_session END,
                held_until = now() + nullif(in_holds_ms[i], 0) * interval '1ms'
            WHERE scope = in_scope AND id = in_ids[i] AND tag = coalesce(in_tags[i], in_expected[i]);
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
    CALL pogo.confirm_v1();
END $$;

-- Ends the epoch if it has lasted for `in_length_ms`.
--
-- Neither this nor a purge is confirmed. Each request that depends on them does that.
CREATE PROCEDURE pogo.advance_row_epoch_v2(in_server text, in_scope integer, in_length_ms bigint) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);

    -- This repairs a truncated table. The time in seconds exceeds every earlier epoch.
    INSERT INTO pogo.row_epochs (scope, epoch, horizon)
    SELECT in_scope, seconds + 1, seconds FROM floor(extract(epoch FROM now())) seconds ON CONFLICT DO NOTHING;

    -- An epoch is from the future after a backward step of the clock.
    PERFORM FROM pogo.row_epochs
    WHERE scope = in_scope AND abs(extract(epoch FROM clock_timestamp() - began)) * 1000 >= in_length_ms FOR UPDATE;
    IF FOUND THEN UPDATE pogo.row_epochs SET epoch = epoch + 1, began = clock_timestamp() WHERE scope = in_scope; END IF;
    COMMIT;
END $$;

-- Removes a batch of the tombstones that are at least `in_age` epochs old, and raises the horizon.
CREATE PROCEDURE pogo.purge_rows_v2(in_server text, in_scope integer, in_age bigint, INOUT has_more boolean DEFAULT NULL)
LANGUAGE plpgsql AS $$
DECLARE
    batch CONSTANT integer := 1000;
    tombstone record;
    purged integer := 0;
    latest bigint;
BEGIN
    CALL pogo.begin_v1(in_server);
    SET LOCAL enable_sort = off;

    -- The lock checks the condition again, so an entity that has just been created again stays.
    FOR tombstone IN
        SELECT id, deleted_in FROM pogo.entity_rows
        WHERE scope = in_scope AND deleted_in <= (SELECT epoch - in_age FROM pogo.row_epochs WHERE scope = in_scope)
        ORDER BY deleted_in LIMIT batch FOR UPDATE SKIP LOCKED
    LOOP
        DELETE FROM pogo.entity_rows WHERE scope = in_scope AND id = tombstone.id;
        purged := purged + 1;
        latest := greatest(latest, tombstone.deleted_in);
    END LOOP;

    UPDATE pogo.row_epochs SET horizon = latest WHERE scope = in_scope AND horizon < latest;
    has_more := purged = batch;
    COMMIT;
END $$;
