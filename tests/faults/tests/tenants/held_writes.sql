-- Holds each write of an offset before it locks its row, as if the network delayed it. Then records its outcome.
-- A process id in `released` releases that connection, and 0 releases all.
CREATE TABLE released (pid integer);
CREATE TABLE outcomes (id serial, pid integer DEFAULT pg_backend_pid(), changed_rows bigint);
CREATE VIEW held AS SELECT pid, client_addr - '10.0.0.1' AS member, query_start
    FROM pg_stat_activity WHERE application_name = 'held';

CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    SET LOCAL application_name = 'held';
    WHILE NOT EXISTS (SELECT FROM released WHERE pid IN (0, pg_backend_pid())) LOOP
        PERFORM pg_sleep(0.05);
    END LOOP;
    RETURN NULL;
END $$;

CREATE FUNCTION record_outcome() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO outcomes (changed_rows) SELECT count(*) FROM changed;
    RETURN NULL;
END $$;

CREATE TRIGGER hold BEFORE UPDATE OF position ON offsets EXECUTE FUNCTION hold();
CREATE TRIGGER record_outcome AFTER UPDATE ON offsets REFERENCING NEW TABLE AS changed
    FOR EACH STATEMENT WHEN (current_query() LIKE '_UPDATE offsets%') EXECUTE FUNCTION record_outcome();
