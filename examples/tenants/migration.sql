-- Members can start at the same time. The whole file is one transaction.
SELECT pg_advisory_xact_lock(hashtext('tenants migration'));

CREATE TABLE IF NOT EXISTS tenants (
    name text PRIMARY KEY,
    -- The most events that the worker processes per second.
    batch bigint NOT NULL DEFAULT 1 CHECK (batch >= 0),
    -- The tenant's size, relative to the others. Each member gets about the same sum.
    cost smallint NOT NULL DEFAULT 1 CHECK (cost > 0)
);

-- A tenant's events must commit in the order of their positions. Otherwise the worker can skip one.
CREATE TABLE IF NOT EXISTS events (
    tenant text NOT NULL,
    position bigint NOT NULL CHECK (position > 0),
    cents integer NOT NULL,
    PRIMARY KEY (tenant, position)
);

CREATE TABLE IF NOT EXISTS offsets (
    tenant text PRIMARY KEY,
    -- The fencing token of the newest worker. It has 64 unsigned bits, which do not fit into a bigint.
    token numeric(20) NOT NULL,
    -- The last processed event, and the sum of all events up to it.
    position bigint NOT NULL DEFAULT 0,
    total bigint NOT NULL DEFAULT 0
);

-- The tenants that get a digest, each with its own cron expression.
CREATE TABLE IF NOT EXISTS digests (
    tenant text PRIMARY KEY,
    schedule text NOT NULL
);
