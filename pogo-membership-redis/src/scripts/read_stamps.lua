-- Reads the stamps of shared records.
-- ARGV: store generation, member name, connection id, then the keys.
-- Returns the first bytes of each encoded record, or nil if it is absent.

-- This changes nothing, but fails on a demoted primary, which may be stale.
allow_writes_when_full()
local refused = check_session(ARGV[1], ARGV[2], ARGV[3])
if refused then return { refused } end
local REVISION_BYTES, MAX_STAMP_BYTES = 16, 64
local log = read_log()
-- The index saves copying large states into the script.
local entries = log.indexed == log.seq - log.counted and redis.call('HMGET', INDEX, unpack(ARGV, 4)) or {}
local reply = { 'ok' }
for at = 4, #ARGV do
    local stored = entries[at - 3]
    -- An older release deletes a record without its index entry.
    if not stored or stored == '' or redis.call('HEXISTS', SHARED, ARGV[at]) == 0 then
        stored = redis.call('HGET', SHARED, ARGV[at])
    end
    reply[#reply + 1] = stored and string.sub(stored, REVISION_BYTES + 1, REVISION_BYTES + MAX_STAMP_BYTES)
end
return reply
