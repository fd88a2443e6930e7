
-- A writer of records holds the scope's lock, so all others would wait with it for a record that another client has locked.
-- These procedures therefore treat such a record as changed. Its writer tries again.

-- Locks a record, unless another client has. A row whose `xmax` is 0 has no lock, so most writes need not call this.
CREATE FUNCTION pogo.try_lock_record_v3(in_scope integer, in_key bytea) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM pogo.records WHERE scope = in_scope AND key = in_key FOR UPDATE SKIP LOCKED;
    RETURN FOUND;
END $$;

CREATE OR REPLACE PROCEDURE pogo.put_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_keys bytea[], in_expected bytea[], in_revisions bigint[], in_stamps bytea[], in_summaries bytea[], in_values bytea[],
    in_kinds text[], in_offsets bigint[], in_lengths bigint[],
    INOUT written bigint DEFAULT 0, INOUT out_revisions bigint[] DEFAULT NULL, INOUT out_values bytea[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    member text;
    next_revision bigint;
    inserted bytea[];
    is_written boolean;
    stored record;
    fields bytea[] := '{}';
    payloads bytea[] := '{}';
BEGIN
    CALL pogo.begin_v1(in_server);
    out_revisions := array_fill(NULL::bigint, ARRAY[cardinality(in_keys)]);
    out_values := array_fill(NULL::bytea, ARRAY[cardinality(in_keys)]);
    member := pogo.lock_session_v1(in_scope, in_generation, in_session, in_connection);
    next_revision := pogo.newest_v1(in_scope) + 1;
    -- One statement inserts all new records, so that a large start holds the lock for less time.
    IF array_position(in_expected, NULL) IS NOT NULL THEN
        WITH added AS (
            INSERT INTO pogo.records (scope, key, revision, stamp, summary, value, kind, json_offset, json_length)
            SELECT in_scope, in_keys[n], next_revision, in_stamps[n], in_summaries[n], in_values[n],
                in_kinds[n], in_offsets[n], in_lengths[n]
            FROM generate_subscripts(in_keys, 1) n WHERE in_expected[n] IS NULL AND in_revisions[n] = 0
            ON CONFLICT DO NOTHING RETURNING key)
        SELECT coalesce(array_agg(key), '{}') INTO inserted FROM added;
    END IF;
    FOR i IN 1 .. cardinality(in_keys) LOOP
        IF in_expected[i] IS NULL AND in_revisions[i] = 0 THEN
            is_written := cardinality(inserted) = cardinality(in_keys) OR in_keys[i] = ANY (inserted);
        ELSE
            UPDATE pogo.records
            SET revision = next_revision, stamp = in_stamps[i], summary = in_summaries[i], value = in_values[i],
                kind = in_kinds[i], json_offset = in_offsets[i], json_length = in_lengths[i]
            WHERE scope = in_scope AND key = in_keys[i] AND coalesce(stamp = in_expected[i], revision = in_revisions[i])
                AND (xmax = '0' OR pogo.try_lock_record_v3(in_scope, in_keys[i]));
            is_written := FOUND;
        END IF;
        IF is_written THEN
            fields := array_append(fields, CASE WHEN in_summaries[i] IS NULL THEN '/'::bytea ELSE '~' END || in_keys[i]);
            payloads := array_append(payloads, coalesce(in_summaries[i], in_values[i]));
        ELSE
            SELECT revision, value INTO stored FROM pogo.records WHERE scope = in_scope AND key = in_keys[i];
            out_revisions[i] := coalesce(stored.revision, 0);
            out_values[i] := stored.value;
        END IF;
    END LOOP;
    IF cardinality(fields) > 0 THEN written := pogo.append_v1(in_scope, member, fields, payloads); END IF;
    CALL pogo.confirm_v1();
END $$;

CREATE OR REPLACE PROCEDURE pogo.delete_v1(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_keys bytea[], in_revisions bigint[], INOUT written bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    member text;
    deleted bytea[] := '{}';
BEGIN
    CALL pogo.begin_v1(in_server);
    member := pogo.lock_session_v1(in_scope, in_generation, in_session, in_connection);
    FOR i IN 1 .. cardinality(in_keys) LOOP
        DELETE FROM pogo.records WHERE scope = in_scope AND key = in_keys[i] AND revision = in_revisions[i]
            AND (xmax = '0' OR pogo.try_lock_record_v3(in_scope, in_keys[i]));
        IF FOUND THEN deleted := array_append(deleted, '!'::bytea || in_keys[i]); END IF;
    END LOOP;
    written := pogo.append_keys_v1(in_scope, member, deleted);
    UPDATE pogo.counters SET value = written WHERE scope = in_scope AND name = 'collected' AND written > 0;
    CALL pogo.confirm_v1();
END $$;
