-- Reads the state needed to detect data loss. It also writes, so that it fails on a replica, which
-- may be stale.
-- ARGV: a log entry number, then keys to check: `last:NAME`, or `/` followed by a shared record's
-- key.
-- Returns the store generation, the latest entry number, the label of the given entry and the
-- revision of each key.
allow_writes_when_full()
local entry = redis.call('XRANGE', LOG, ARGV[1] .. '-1', ARGV[1] .. '-1')[1]
local newest = tonumber(redis.call('HGET', META, 'seq') or 0)
local reply = { 'ok', redis.call('GET', EPOCH), newest, entry and entry[2][2] or false }
for at = 2, #ARGV do
    local stored
    if string.sub(ARGV[at], 1, 1) == '/' then
        -- A later garbage collection explains a missing record.
        stored = redis.call('HGET', SHARED, string.sub(ARGV[at], 2)) or redis.call('HGET', META, 'collected')
    else
        stored = redis.call('GET', SCOPE .. ARGV[at])
        -- The key has the join, and `meta` has the later writes.
        local written = tonumber(redis.call('HGET', META, ARGV[at]) or 0)
        if stored and written > (tonumber(string.sub(stored, 1, 16), 16) or 0) then stored = hex(written) end
    end
    reply[#reply + 1] = stored and string.sub(stored, 1, 16)
end
return reply
