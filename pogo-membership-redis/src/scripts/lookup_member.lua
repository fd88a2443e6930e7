-- Looks up the holder of a member name.
-- ARGV: member name, lease TTL in ms, action, session id. The action is empty, 'heir' (wait to take
-- over the name) or 'evict' (end the given session).
-- Returns the number of ended sessions with unreleased claims, the holder's registration, its lease
-- expiry time and the name's `last:` value.
allow_writes_when_full()
local name, ttl, action = ARGV[1], tonumber(ARGV[2]), ARGV[3]
local now = lease_clock(ttl)
if action == 'heir' then redis.call('HSET', SUCCESSORS, name, now + ttl) end
add_missing_leases(now + ttl)
local left = expire_leases(now)
if action == 'evict' and string.sub(redis.call('HGET', CONNECTIONS, name) or '', 1, SESSION_BYTES) == ARGV[4] then remove_member(name, 'r') end
return {
    'ok',
    left,
    redis.call('HGET', MEMBERS, name),
    redis.call('ZSCORE', LEASES, name),
    redis.call('GET', SCOPE .. 'last:' .. name),
}
