-- Reads the stamps of shared records.
-- ARGV: store generation, member name, connection id, then the keys.
-- Returns the first bytes of each encoded record, or nil if it is absent.

-- This changes nothing, but fails on a demoted primary, which may be stale.
allow_writes_when_full()
local refused = check_session(ARGV[1], ARGV[2], ARGV[3])
if refused then return { refused } end
local REVISION_BYTES, MAX_STAMP_BYTES = 16, 64
local keys = { unpack(ARGV, 4) }
local known = read_ends(read_log(), keys)
local reply = { 'ok' }
for at, key in ipairs(keys) do
    local stored = known[at] or redis.call('HGET', SHARED, key)
    reply[#reply + 1] = stored and string.sub(stored, REVISION_BYTES + 1, REVISION_BYTES + MAX_STAMP_BYTES)
end
return reply
