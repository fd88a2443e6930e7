
-- The kinds whose entities are rows.
CREATE TABLE pogo.homes (
    scope  integer NOT NULL,
    kind   text COLLATE "C" NOT NULL,
    shards integer NOT NULL,
    -- A restore is writing the rows, so no entity may run.
    is_closed boolean NOT NULL DEFAULT false,
    PRIMARY KEY (scope, kind)
) WITH (vacuum_truncate = false);

-- Orders the loads of missing rows and the purges of tombstones. A clock could be set back.
CREATE TABLE pogo.row_epochs (
    scope   integer PRIMARY KEY,
    epoch   bigint NOT NULL DEFAULT 0,
    began   timestamptz NOT NULL DEFAULT clock_timestamp(),
    -- The latest epoch of a purged tombstone.
    horizon bigint NOT NULL DEFAULT -1
) WITH (vacuum_truncate = false);

-- One row for each sharded entity. No index covers the tag or the contents, so that most updates stay in their page.
CREATE TABLE pogo.entity_rows (
    -- Random for each write.
    tag        bigint NOT NULL,
    -- Milliseconds since 1970.
    due        bigint,
    -- The epoch of a tombstone, which has no contents. Null in all other rows.
    deleted_in bigint,
    -- The session `held_by` still runs the entity until this time, although its shard has moved.
    held_until timestamptz,
    scope      integer NOT NULL,
    shard      integer NOT NULL,
    flags      integer NOT NULL DEFAULT 0,
    strikes    smallint NOT NULL DEFAULT 0,
    kind       text COLLATE "C" NOT NULL,
    id         text COLLATE "C" NOT NULL,
    held_by    text COLLATE "C",
    notes      bytea NOT NULL DEFAULT '',
    value      bytea NOT NULL,
    PRIMARY KEY (scope, id)
) WITH (fillfactor = 85, autovacuum_vacuum_scale_factor = 0.02, vacuum_truncate = false);

CREATE INDEX entity_rows_due ON pogo.entity_rows (scope, kind, shard, due, id) WHERE due IS NOT NULL;
CREATE INDEX entity_rows_flagged ON pogo.entity_rows (scope, kind, id) WHERE flags <> 0;
CREATE INDEX entity_rows_deleted ON pogo.entity_rows (scope, deleted_in) WHERE deleted_in IS NOT NULL;

-- `pg_stats` would keep samples after an erasure.
ALTER TABLE pogo.entity_rows ALTER id SET STATISTICS 0, ALTER notes SET STATISTICS 0, ALTER value SET STATISTICS 0;

-- DISTINCT makes the server refuse FOR SHARE and FOR UPDATE, whose locks would block writes.
CREATE OR REPLACE VIEW pogo.entities AS
SELECT s.cluster, s.name AS scope, e.kind, e.name, pogo.state_v1(e.checkpoint) AS state
FROM (
    SELECT scope, kind, convert_from(substr(key, octet_length('state/' || kind || '/') + 1), 'UTF8') AS name,
        substr(value, json_offset + 1, json_length) AS checkpoint
    FROM pogo.records WHERE kind IS NOT NULL
    UNION ALL
    SELECT scope, kind COLLATE "default", substr(id, length(kind) + 2), value
    FROM pogo.entity_rows
    -- Forks have other ids. A deleted entity can still have keys and messages, but has no state.
    WHERE starts_with(id, kind || '/') AND encode(substr(value, 1, 32), 'escape') ~ '^[{]"entity_format":[0-9]+,"state":'
) e JOIN (SELECT DISTINCT id, cluster, name FROM pogo.scopes) s ON s.id = e.scope;
