-- An upgrade shows no role more than before. Replacing the view has reset its options, such as `security_invoker`.
IF NOT old_view_options <@ coalesce((SELECT reloptions FROM pg_catalog.pg_class WHERE oid = to_regclass('pogo.entities')), '{}') THEN
    EXECUTE format('ALTER VIEW pogo.entities SET (%s)', array_to_string(old_view_options, ', '));
END IF;

-- What an upgrade has added gets the owner and privileges of `put_v1` or `records`, so that members need no new grant.
DECLARE
    added record;
    granted record;
BEGIN
    FOR added IN
        SELECT 'ROUTINE ' || p.oid::regprocedure AS object, model.proowner::regrole AS owner,
            coalesce(model.proacl, acldefault('f', model.proowner)) AS acl
        FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_proc model USING (pronamespace)
        WHERE model.oid = to_regproc('pogo.put_v1') AND p.oid <> ALL (old_routines)
        UNION ALL
        SELECT 'TABLE ' || c.oid::regclass, model.relowner::regrole, model.relacl
        FROM pg_catalog.pg_class c JOIN pg_catalog.pg_class model USING (relnamespace)
        WHERE model.oid = to_regclass('pogo.records') AND c.relkind IN ('r', 'p', 'v') AND c.oid <> ALL (old_tables)
    LOOP
        EXECUTE format('ALTER %s OWNER TO %s', added.object, added.owner);
        EXECUTE format('REVOKE ALL ON %s FROM PUBLIC', added.object);
        FOR granted IN SELECT privilege_type, nullif(grantee, 0)::regrole::text AS role FROM aclexplode(added.acl) LOOP
            EXECUTE format('GRANT %s ON %s TO %s', granted.privilege_type, added.object, coalesce(granted.role, 'PUBLIC'));
        END LOOP;
    END LOOP;
END;

-- The privileges on `records` are limited by its row security, so each new table gets that too.
DECLARE
    added record;
    model record;
    creation text;
BEGIN
    FOR added IN
        SELECT c.oid::regclass AS name, records.relforcerowsecurity AS is_forced
        FROM pg_catalog.pg_class c JOIN pg_catalog.pg_class records USING (relnamespace)
        WHERE records.oid = to_regclass('pogo.records') AND records.relrowsecurity AND c.relkind IN ('r', 'p') AND c.oid <> ALL (old_tables)
    LOOP
        EXECUTE format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', added.name);
        IF added.is_forced THEN EXECUTE format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', added.name); END IF;

        FOR model IN SELECT * FROM pg_catalog.pg_policies WHERE schemaname = btrim('"pogo"', '"') AND tablename = 'records' LOOP
            creation := format('CREATE POLICY %I ON %s AS %s FOR %s TO %s', model.policyname, added.name, model.permissive, model.cmd,
                array_to_string(ARRAY(SELECT quote_ident(unnest(model.roles))), ', '));
            BEGIN
                EXECUTE concat(creation, ' USING (' || model.qual || ')', ' WITH CHECK (' || model.with_check || ')');
            EXCEPTION WHEN syntax_error_or_access_rule_violation THEN
                EXECUTE creation || CASE model.cmd WHEN 'INSERT' THEN ' WITH CHECK (false)' ELSE ' USING (false)' END;
                RAISE WARNING 'the policy % accepts no row of the new table %: %', model.policyname, added.name, SQLERRM
                USING HINT = 'If its roles need that table, give it a condition with ALTER POLICY.';
            END;
        END LOOP;
    END LOOP;
END;

-- The migration of 0.7.0 did none of that, and what it has dropped is unknown.
IF installed = 2 AND (SELECT relrowsecurity FROM pg_catalog.pg_class WHERE oid = to_regclass('pogo.records'))
    AND NOT (SELECT relrowsecurity FROM pg_catalog.pg_class WHERE oid = to_regclass('pogo.entity_rows'))
THEN
    RAISE WARNING 'the table records has row security, but entity_rows has none, so some roles may read too much'
    USING HINT = 'Add its policies, and check that the view entities still has security_invoker if you had set that.';
END IF;
