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
