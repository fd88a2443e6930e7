-- Creates Pogo's schema, or upgrades it to version {version}. This statement is atomic and idempotent, and members can
-- keep running. An upgrade blocks them until its transaction ends, so commit it promptly.
DO $migrate$
DECLARE
    installed integer;
    usual_lock_timeout CONSTANT text := current_setting('lock_timeout');
    old_routines oid[];
    old_tables oid[];
    old_view_options text[];
BEGIN

-- One migration runs at a time. The key is the name of the project in ASCII.
PERFORM pg_advisory_xact_lock(x'706f676f'::bigint);
installed := {installed};

-- At a higher isolation level, the snapshot is older than the lock, and may lack the previous migration. Lookups by name do
-- not use the snapshot.
IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    DECLARE
        latest integer := (to_regproc('pogo.vacuum_lag_v1') IS NOT NULL)::integer;
    BEGIN
        IF to_regproc('pogo.schema_version') IS NOT NULL THEN EXECUTE 'SELECT pogo.schema_version()' INTO latest; END IF;
        IF latest <> installed AND latest < {version} THEN
            RAISE serialization_failure USING MESSAGE = 'an older migration has just changed Pogo''s schema; nothing was changed',
                HINT = 'Repeat this migration.';
        END IF;
        installed := latest;
    END;
END IF;

IF installed BETWEEN 1 AND {version} - 1 THEN
    old_routines := ARRAY(SELECT oid FROM pg_catalog.pg_proc WHERE pronamespace = to_regnamespace('"pogo"'));
    old_tables := ARRAY(SELECT oid FROM pg_catalog.pg_class WHERE relnamespace = to_regnamespace('"pogo"'));

    -- This waits long enough to interrupt an autovacuum, and blocks no member.
    SET LOCAL lock_timeout = '10s';
    IF installed < 2 THEN
        LOCK pogo.scopes, pogo.log, pogo.records, pogo.segments, pogo.claims, pogo.clusters, pogo.members IN SHARE UPDATE EXCLUSIVE MODE;
    END IF;
    LOCK pogo.leases IN SHARE UPDATE EXCLUSIVE MODE;

    -- Members queue behind a waiting lock, so each attempt is short.
    SET LOCAL lock_timeout = '100ms';
    FOR attempts_left IN REVERSE 24 .. 0 LOOP
        BEGIN
            IF installed < 2 THEN
                LOCK pogo.scopes, pogo.members IN EXCLUSIVE MODE;
                LOCK pogo.leases, pogo.log, pogo.records, pogo.segments, pogo.claims, pogo.clusters, pogo.entities;
            ELSE
                LOCK pogo.leases;
            END IF;
            EXIT;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF attempts_left = 0 THEN
                RAISE lock_not_available USING MESSAGE = 'a long transaction or a dump uses Pogo''s tables; nothing was changed',
                    HINT = 'Find it in pg_locks, and repeat the migration after it has ended.';
            END IF;
            PERFORM pg_sleep(0.3);
        END;
    END LOOP;
    PERFORM set_config('lock_timeout', usual_lock_timeout, true);

    old_view_options := (SELECT reloptions FROM pg_catalog.pg_class WHERE oid = to_regclass('pogo.entities'));
END IF;
{migrations}
-- The version is not a row, because it must survive a TRUNCATE and a schema-only copy.
IF installed < {version} THEN
    CREATE OR REPLACE FUNCTION pogo.schema_version() RETURNS integer LANGUAGE sql STABLE AS 'SELECT {version}';
END IF;

{repair}
{settings}
-- Initializes the fencing token epoch of each listed cluster that no member has joined yet, as `new=yes` does.
DECLARE
    cluster_names CONSTANT text[] := ARRAY[{clusters}]::text[];
    -- The number of six-hour periods since the start of 2025.
    first_epoch CONSTANT bigint := least(greatest(floor(extract(epoch FROM now() - '2025-01-01Z') / 21600), 1), 65535);
    cluster_name text;
    encoded bytea;
    field bigint;
BEGIN
    FOREACH cluster_name IN ARRAY cluster_names LOOP
        -- A generation is a list of varints: a random number, no server id, an epoch that is present, and no predecessor.
        encoded := '';
        FOREACH field IN ARRAY ARRAY[('x' || encode(uuid_send(gen_random_uuid()), 'hex'))::bit(63)::bigint, 0, 1, first_epoch, 0] LOOP
            WHILE field >= 128 LOOP
                encoded := encoded || substr(int8send(field | 128), 8);
                field := field >> 7;
            END LOOP;
            encoded := encoded || substr(int8send(field), 8);
        END LOOP;

        BEGIN
            INSERT INTO pogo.clusters (name, server) VALUES (cluster_name, pogo.server_v1()) ON CONFLICT (name) DO NOTHING;
            UPDATE pogo.clusters SET generation = encoded WHERE name = cluster_name AND generation = '';
        EXCEPTION WHEN serialization_failure THEN
            RAISE NOTICE 'another migration or a member has just written the cluster %, so it is left as it is', cluster_name
            USING HINT = 'Repeat this migration to check that the cluster has an epoch.';
            CONTINUE;
        END;

        -- The third varint is 0 if the epoch is absent. Setting it here would end the sessions of running members.
        IF (SELECT encode(generation, 'hex') ~ '^([89a-f].)*[0-7].0000' FROM pogo.clusters WHERE name = cluster_name) THEN
            RAISE WARNING 'the cluster % is already in use without an epoch, so its strict children cannot start', cluster_name
            USING ERRCODE = '01P0E', HINT = 'Set one with `pogo epoch --bump --to N`.';
        END IF;
    END LOOP;
END;

END $migrate$;
