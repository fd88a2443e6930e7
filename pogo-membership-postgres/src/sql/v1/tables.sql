-- Pogo's tables and procedures, version 1. Later releases only add to them.

-- `CREATE SCHEMA IF NOT EXISTS` would need the privilege to create one.
DO $$ BEGIN
    IF to_regnamespace('"pogo"') IS NULL THEN CREATE SCHEMA "pogo"; END IF;
END $$;

CREATE TABLE pogo.clusters (
    name         text COLLATE "C" PRIMARY KEY,
    -- The store generation with the fencing token epoch, or empty.
    generation   bytea NOT NULL DEFAULT '',
    -- The result of `server_v1` at the latest connection.
    server       text NOT NULL,
    -- No claim is granted in this period, because the holder of a lost one may still run.
    paused_since timestamptz NOT NULL DEFAULT '-infinity',
    paused_for   interval NOT NULL DEFAULT '0'
);

-- Writers lock their scope's row, but never update it. Behind an old snapshot, each write would
-- have to pass all earlier versions of the row.
CREATE TABLE pogo.scopes (
    id      integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    cluster text COLLATE "C" NOT NULL,
    name    text COLLATE "C" NOT NULL,
    UNIQUE (cluster, name)
);

-- 'token' is the last fencing token, 'collected' the last log entry that deleted a record, and
-- 'first' the oldest entry that has not been trimmed.
CREATE TABLE pogo.counters (
    scope integer NOT NULL,
    name  text COLLATE "C" NOT NULL,
    value bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (scope, name)
) WITH (vacuum_truncate = false);

CREATE TABLE pogo.members (
    scope        integer NOT NULL,
    session      text COLLATE "C" NOT NULL,
    name         text COLLATE "C" NOT NULL,
    -- Writes from connections with another number are rejected.
    connection   bigint NOT NULL,
    registration bytea NOT NULL,
    PRIMARY KEY (scope, session)
) WITH (vacuum_truncate = false);

-- Apart from the members, so that a renewal needs no lock on the scope.
CREATE TABLE pogo.leases (
    scope      integer NOT NULL,
    session    text COLLATE "C" NOT NULL,
    ttl        interval NOT NULL,
    renewed_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    renewals   bigint NOT NULL DEFAULT 0,
    -- The member needs the log from this entry on.
    read_up_to bigint NOT NULL,
    -- Whether another process has asked for the member's name since the last renewal.
    is_wanted  boolean NOT NULL DEFAULT false,
    PRIMARY KEY (scope, session)
) WITH (fillfactor = 50, vacuum_truncate = false);

-- The last session of each name whose member has departed in the past day.
CREATE TABLE pogo.departures (
    scope   integer NOT NULL,
    name    text COLLATE "C" NOT NULL,
    session text NOT NULL,
    at      timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (scope, name)
) WITH (vacuum_truncate = false);

-- Each member's log of owned records.
CREATE TABLE pogo.segments (
    scope   integer NOT NULL,
    session text COLLATE "C" NOT NULL,
    number  bigint NOT NULL,
    value   bytea NOT NULL,
    PRIMARY KEY (scope, session, number)
) WITH (vacuum_truncate = false);

CREATE TABLE pogo.claims (
    scope   integer NOT NULL,
    key     bytea NOT NULL,
    session text COLLATE "C" NOT NULL,
    token   bigint NOT NULL,
    owner   bytea NOT NULL,
    PRIMARY KEY (scope, key)
) WITH (vacuum_truncate = false);

-- No index covers a column that a checkpoint changes, so that updates can stay in their page.
-- Keys and values are bytes, because `text` and `jsonb` would refuse or rewrite some of them.
CREATE TABLE pogo.records (
    scope       integer NOT NULL,
    key         bytea NOT NULL,
    revision    bigint NOT NULL,
    stamp       bytea NOT NULL,
    -- A state record without its state, which is all that joins and the log carry.
    summary     bytea,
    value       bytea NOT NULL,
    -- For an entity: its kind, and the position of its checkpoint in `value`.
    kind        text,
    json_offset integer,
    json_length integer,
    PRIMARY KEY (scope, key)
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.02, vacuum_truncate = false);

-- One row for each change, numbered consecutively within its scope. The newest row holds the
-- scope's revision, and is never deleted.
CREATE TABLE pogo.log (
    scope    integer NOT NULL,
    revision bigint NOT NULL,
    -- This and `author` distinguish entries that reuse a revision after a loss of data.
    at       timestamptz NOT NULL DEFAULT clock_timestamp(),
    author   text,
    -- The size of this entry and all earlier ones.
    total    bigint NOT NULL DEFAULT 0,
    -- Each change is a tag with its subject, and a payload.
    fields   bytea[] NOT NULL DEFAULT '{}',
    payloads bytea[] NOT NULL DEFAULT '{}',
    PRIMARY KEY (scope, revision)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, vacuum_truncate = false);

-- These values are short-lived, and compressing them would take place under the scope's lock.
ALTER TABLE pogo.log ALTER fields SET STORAGE EXTERNAL, ALTER payloads SET STORAGE EXTERNAL;
ALTER TABLE pogo.segments ALTER value SET STORAGE EXTERNAL;

-- Rows that are only ever locked. There are many, because sharing a lock uses up a multixact id.
CREATE TABLE pogo.anchors (id integer PRIMARY KEY);
INSERT INTO pogo.anchors SELECT generate_series(0, 1023);

-- Returns the state in an entity's checkpoint, or null if `jsonb` cannot represent the checkpoint.
CREATE FUNCTION pogo.state_v1(checkpoint bytea) RETURNS jsonb LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN convert_from(checkpoint, 'UTF8')::jsonb -> 'state';
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END $$;

-- The key of an entity is `state/KIND/NAME`. A view with a join accepts no writes.
CREATE VIEW pogo.entities AS
SELECT s.cluster, s.name AS scope, r.kind,
    convert_from(substr(r.key, octet_length('state/' || r.kind || '/') + 1), 'UTF8') AS name,
    pogo.state_v1(substr(r.value, r.json_offset + 1, r.json_length)) AS state
FROM pogo.records r JOIN pogo.scopes s ON s.id = r.scope
WHERE r.kind IS NOT NULL;
