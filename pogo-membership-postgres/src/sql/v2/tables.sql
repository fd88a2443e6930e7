
-- The planner needs no samples of these columns, and `pg_stats` would keep them after an erasure.
ALTER TABLE pogo.records
    ALTER key SET STATISTICS 0, ALTER stamp SET STATISTICS 0, ALTER summary SET STATISTICS 0, ALTER value SET STATISTICS 0;
ALTER TABLE pogo.log ALTER fields SET STATISTICS 0, ALTER payloads SET STATISTICS 0;
ALTER TABLE pogo.segments ALTER value SET STATISTICS 0;
ALTER TABLE pogo.claims ALTER key SET STATISTICS 0;

-- Only a superuser may delete the existing samples. Setting a column's type drops them too, and rewrites nothing if the
-- type is the same. No view may use the column meanwhile, so this placeholder stays until the rows are added.
CREATE OR REPLACE VIEW pogo.entities AS
SELECT cluster, name AS scope, NULL::text AS kind, convert_from('', 'UTF8') AS name, NULL::jsonb AS state FROM pogo.scopes;
DECLARE
    sampled record;
BEGIN
    FOR sampled IN
        SELECT a.attrelid::regclass AS relation, a.attname, a.atttypid::regtype AS type
        FROM pg_catalog.pg_attribute a
        JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
        JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_catalog.pg_stats s ON (s.schemaname, s.tablename, s.attname) = (n.nspname, c.relname, a.attname)
        WHERE a.attstattarget = 0 AND c.oid = ANY (ARRAY['pogo.records', 'pogo.log', 'pogo.segments', 'pogo.claims']::regclass[])
    LOOP
        BEGIN
            EXECUTE format('ALTER TABLE %s ALTER %I TYPE %s', sampled.relation, sampled.attname, sampled.type);
        EXCEPTION WHEN feature_not_supported THEN
            RAISE WARNING 'pg_stats keeps old samples of %.%: %', sampled.relation, sampled.attname, SQLERRM
            USING HINT = 'Have a superuser delete them from pg_statistic.';
        END;
    END LOOP;
END;
-- Setting the type has reset the storage mode.
ALTER TABLE pogo.log ALTER fields SET STORAGE EXTERNAL, ALTER payloads SET STORAGE EXTERNAL;
ALTER TABLE pogo.segments ALTER value SET STORAGE EXTERNAL;

-- Identifies the running server, and the transaction that inserted or restored the first scope. It is slower than
-- `server_v1`, but VACUUM FULL and CLUSTER do not change it.
CREATE FUNCTION pogo.origin_v2() RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT extract(epoch FROM pg_postmaster_start_time())::text || '/' || xmin::text FROM pogo.scopes ORDER BY id LIMIT 1);
END $$;

-- The result of `origin_v2` at the latest connection. The column `server` stays valid as long as this one is current.
ALTER TABLE pogo.clusters ADD origin text;
UPDATE pogo.clusters SET origin = pogo.origin_v2() WHERE server = pogo.server_v1();
