
-- Rows bypass the log, so a session counts its commits of rows in `counters`, under the names SESSION/PROCESS. Each server
-- process has its own counter, so that no commit waits for another.
CREATE FUNCTION pogo.count_commit_v3(in_scope integer, in_session text, OUT out_counter text, OUT out_commits bigint)
LANGUAGE plpgsql AS $$
BEGIN
    out_counter := in_session || '/' || pg_backend_pid();
    UPDATE pogo.counters SET value = value + 1 WHERE scope = in_scope AND name = out_counter RETURNING value INTO out_commits;
    IF FOUND THEN RETURN; END IF;

    -- The counters of ended sessions are deleted whenever a new one is needed.
    DELETE FROM pogo.counters WHERE scope = in_scope AND name = ANY (ARRAY(
        SELECT name FROM pogo.counters
        WHERE scope = in_scope AND name LIKE '%/%'
            AND NOT EXISTS (SELECT FROM pogo.leases WHERE scope = in_scope AND session = split_part(name, '/', 1))
        FOR UPDATE SKIP LOCKED));

    INSERT INTO pogo.counters (scope, name, value) VALUES (in_scope, out_counter, 1);
    out_commits := 1;
END $$;

-- Returns whether one of the counters is below its acknowledged value. That of an ended session may have been deleted.
CREATE PROCEDURE pogo.lacks_commits_v3(
    in_server text, in_scope integer, in_counters text[], in_commits bigint[], INOUT lacks_commits boolean DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    lacks_commits := EXISTS (
        SELECT FROM unnest(in_counters, in_commits) known (counter, commits)
        WHERE known.commits > coalesce(
            (SELECT value FROM pogo.counters WHERE scope = in_scope AND name = known.counter),
            (SELECT 0 FROM pogo.leases WHERE scope = in_scope AND session = split_part(known.counter, '/', 1))));
    CALL pogo.confirm_v1();
END $$;
