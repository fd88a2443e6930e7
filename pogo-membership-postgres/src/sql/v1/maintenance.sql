
-- Deletes the oldest entries of the log, and returns whether more are due. An entry is due in these cases:
--
-- * All members have read it, and 256 KiB follow it. A returning member compares its last entry to detect data loss.
-- * 64 MiB follow it. A member that falls further behind reads a new snapshot.
-- * It is ten minutes old, because it may hold a record that has been erased since.
CREATE FUNCTION pogo.trim_v1(in_scope integer) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    batch CONSTANT integer := 2000;
    -- An entry is from the future after a backward step of the clock.
    recent CONSTANT tstzrange := tstzrange(now() - interval '10 minutes', now() + interval '10 minutes');
    read_by_all CONSTANT bigint := (SELECT min(read_up_to) FROM pogo.leases WHERE scope = in_scope);
    head record;
    oldest bigint;
    kept bigint;
BEGIN
    SELECT revision, at, total, cardinality(fields) AS changes INTO head
    FROM pogo.log WHERE scope = in_scope ORDER BY revision DESC LIMIT 1;
    IF head.changes > 0 AND NOT recent @> head.at THEN
        -- The newest entry must stay, so an empty one takes its place.
        PERFORM FROM pogo.scopes WHERE id = in_scope FOR UPDATE;
        PERFORM pogo.append_v1(in_scope, NULL, '{}', '{}');
        RETURN true;
    END IF;
    -- One member trims at a time. The counter saves it from passing the dead rows that an old snapshot retains.
    SELECT value INTO oldest FROM pogo.counters WHERE scope = in_scope AND name = 'first' FOR UPDATE SKIP LOCKED;
    SELECT revision INTO kept FROM pogo.log
    WHERE scope = in_scope AND revision >= oldest AND (
        revision >= least(head.revision, oldest + batch)
        OR recent @> at AND head.total - total <= CASE WHEN revision < read_by_all THEN 256 << 10 ELSE 64 << 20 END)
    ORDER BY revision LIMIT 1;
    IF kept > oldest THEN
        DELETE FROM pogo.log WHERE scope = in_scope AND revision >= oldest AND revision < kept;
        UPDATE pogo.counters SET value = kept WHERE scope = in_scope AND name = 'first';
    END IF;
    RETURN (kept >= oldest + batch) IS TRUE;
END $$;

-- Expires leases and trims the log.
--
-- The caller has reached this server without a gap for `in_steady_ms`. By its own monotonic clock, the server's time is at
-- least `in_time_ms`. Neither an outage nor a step of the server's clock can therefore expire a lease.
-- `due_in_ms` is the time after which the caller should repeat this request, and is null without members.
CREATE PROCEDURE pogo.maintain_v1(
    in_server text, in_scope integer, in_steady_ms bigint, in_time_ms bigint,
    INOUT has_expired boolean DEFAULT false, INOUT due_in_ms bigint DEFAULT NULL,
    INOUT longest_ttl_ms bigint DEFAULT NULL, INOUT time_ms bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    steady CONSTANT interval := in_steady_ms * interval '1ms';
    trusted CONSTANT timestamptz := least(clock_timestamp(), to_timestamp(in_time_ms / 1000.0));
    lease record;
BEGIN
    -- After a backward step of the clock, pauses and leases begin again.
    CALL pogo.begin_v1(in_server);
    UPDATE pogo.clusters SET paused_since = clock_timestamp()
    WHERE name = (SELECT cluster FROM pogo.scopes WHERE id = in_scope) AND paused_since > clock_timestamp();
    UPDATE pogo.leases SET renewed_at = clock_timestamp() WHERE scope = in_scope AND renewed_at > clock_timestamp();

    CALL pogo.begin_v1(in_server);
    IF EXISTS (SELECT FROM pogo.leases WHERE scope = in_scope AND ttl <= least(steady, trusted - renewed_at)) THEN
        PERFORM FROM pogo.scopes WHERE id = in_scope FOR UPDATE;
        FOR lease IN
            DELETE FROM pogo.leases WHERE scope = in_scope AND ttl <= least(steady, trusted - renewed_at) RETURNING session, is_wanted
        LOOP
            PERFORM pogo.remove_member_v1(in_scope, lease.session, CASE WHEN lease.is_wanted THEN 'r' ELSE 'f' END);
            has_expired := true;
        END LOOP;
        CALL pogo.begin_v1(in_server);
    END IF;
    SELECT ceil(extract(epoch FROM min(ttl - least(steady, trusted - renewed_at))) * 1000), extract(epoch FROM max(ttl)) * 1000
    INTO due_in_ms, longest_ttl_ms FROM pogo.leases WHERE scope = in_scope;
    IF pogo.trim_v1(in_scope) THEN due_in_ms := 0; END IF;
    CALL pogo.confirm_v1();
    time_ms := floor(extract(epoch FROM clock_timestamp()) * 1000);
END $$;

-- Returns the number of transactions whose dead rows an old snapshot, a prepared transaction or a slot keeps from vacuum.
CREATE PROCEDURE pogo.vacuum_lag_v1(in_server text, in_scope integer, INOUT lag bigint DEFAULT NULL) LANGUAGE plpgsql AS $$
BEGIN
    lag := greatest(0,
        (SELECT max(greatest(age(backend_xmin), age(backend_xid))) FROM pg_catalog.pg_stat_activity
            WHERE datname IS NULL OR datname = current_database()),
        (SELECT max(age(transaction)) FROM pg_catalog.pg_prepared_xacts),
        (SELECT max(age(xmin)) FROM pg_catalog.pg_replication_slots));
    COMMIT;
END $$;
