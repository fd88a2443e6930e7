-- Raises a session's hold counter, on any of its connections.
-- ARGV: store generation, member name, connection id, counter.
-- Returns the stored counter.
allow_writes_when_full()
local name, connection, counter = ARGV[2], ARGV[3], tonumber(ARGV[4])
local refused = check_session(ARGV[1], name, connection)
if refused and refused ~= 'late' then return { refused } end

local session = string.sub(connection, 1, SESSION_BYTES)
local stored = hold_counter(name, session)
if stored >= counter then return { 'ok', stored } end

redis.call('HSET', HOLDS, name, session .. ARGV[4])
return { 'ok', counter }
