CREATE TABLE rates (
    currency text PRIMARY KEY,
    rate double precision,
    -- A fencing token has 64 unsigned bits, which do not fit into a bigint.
    token numeric(20) NOT NULL DEFAULT 0
);
CREATE TABLE sales (order_id text PRIMARY KEY, cents bigint NOT NULL);
CREATE TABLE reports (due timestamptz PRIMARY KEY, total_cents bigint NOT NULL);
