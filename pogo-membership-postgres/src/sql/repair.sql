-- Limits the check of policies to Pogo's own tables. As version 3 creates it, it also covers an application's tables in the same
-- schema. Members need no new behaviour from it, so this is no new version, and a role that may not replace it leaves it.
IF EXISTS (SELECT FROM pg_catalog.pg_proc WHERE oid = to_regproc('pogo.check_policies_v3') AND prosrc LIKE '%pg_depend%') THEN
    BEGIN
        -- Fails unless the caller's policies let it read, update and delete every row of Pogo's tables.
        CREATE OR REPLACE FUNCTION pogo.check_policies_v3() RETURNS void LANGUAGE plpgsql STABLE AS $$
        DECLARE
            filtered regclass;
        BEGIN
            SELECT own_table INTO filtered
            FROM unnest('{{tables}}'::text[]) name, to_regclass('pogo.' || name) own_table, unnest('{r,w,d}'::"char"[]) command
            WHERE row_security_active(own_table)
                -- One permissive policy, and all restrictive ones, must accept every row.
                AND (
                    SELECT bool_or(polpermissive AND accepts_all) AND bool_and(polpermissive OR accepts_all)
                    FROM pg_catalog.pg_policy, LATERAL (SELECT pg_get_expr(polqual, polrelid) = 'true' AS accepts_all) condition
                    WHERE polrelid = own_table AND polcmd IN (command, '*') AND polqual IS NOT NULL
                        AND EXISTS (SELECT FROM unnest(polroles) role WHERE coalesce(pg_has_role(nullif(role, 0), 'USAGE'), true))
                ) IS NOT TRUE
            LIMIT 1;

            IF FOUND THEN
                RAISE insufficient_privilege USING MESSAGE = format('row-level security can hide rows of the table %s', filtered);
            END IF;
        END $$;
    EXCEPTION WHEN insufficient_privilege THEN
        NULL;
    END;
END IF;

-- Makes the start of every request cheaper than in version 3. This is no new version either.
IF EXISTS (SELECT FROM pg_catalog.pg_proc WHERE oid = to_regproc('pogo.begin_v1') AND prosrc ~ 'BEGIN\s+COMMIT;.*check_request_v3') THEN
    BEGIN
        CREATE OR REPLACE PROCEDURE pogo.begin_v1(in_server text) LANGUAGE plpgsql AS $$
        DECLARE
            -- An assignment is cheaper than SET or PERFORM.
            settings text;
            is_checked boolean;
        BEGIN
            -- A transaction without an id has neither written nor locked a row, so it can continue.
            IF pg_current_xact_id_if_assigned() IS NOT NULL OR current_setting('transaction_isolation') <> 'read committed' THEN
                COMMIT;
                SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
            END IF;

            settings := set_config('synchronous_commit', 'off', true) || set_config('lock_timeout', '2s', true)
                -- A plan that was cached while a table was small must not scan or sort it later.
                || set_config('plan_cache_mode', 'force_generic_plan', true) || set_config('enable_seqscan', 'off', true)
                || set_config('enable_bitmapscan', 'off', true) || set_config('jit', 'off', true);

            -- The default method would compress a large state for most of the time that a write holds its scope's lock.
            BEGIN
                settings := set_config('default_toast_compression', 'lz4', true);
            EXCEPTION WHEN invalid_parameter_value THEN
                -- The server was built without lz4.
                NULL;
            END;

            is_checked := pogo.check_request_v3(in_server);
        END $$;
    EXCEPTION WHEN insufficient_privilege THEN
        NULL;
    END;
END IF;
