-- Renews a member's lease, expires overdue leases and trims the log.
-- ARGV: store generation, member name, connection id, lease TTL in ms, and optionally the last log
-- entry that the member has read.
-- Returns the latest log entry number, the number of ended sessions with unreleased claims, and the
-- time in ms until the next lease expires.
allow_writes_when_full()
local generation, name, connection, ttl = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])
local refused = check_session(generation, name, connection)
if refused and refused ~= 'late' then return { refused } end
local now = lease_clock(ttl)
redis.call('ZADD', LEASES, now + ttl, name)
local session = string.sub(connection, 1, SESSION_BYTES)
if ARGV[5] then redis.call('HSET', CURSORS, name, session .. ARGV[5]) end
touch_name(name)
local left = expire_leases(now)
trim_read_entries()
trim_old_entries(now)
local first = redis.call('ZRANGE', LEASES, 0, 0, 'WITHSCORES')
return { 'ok', tonumber(redis.call('HGET', META, 'seq') or 0), left, first[2] - now }
