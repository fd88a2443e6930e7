-- Registers a member's new connection, so that writes from older ones are rejected.
-- ARGV: store generation, member name, new connection id.
allow_writes_when_full()
local refused = check_session(ARGV[1], ARGV[2], ARGV[3])
if refused and refused ~= 'late' then return { refused } end
redis.call('HSET', CONNECTIONS, ARGV[2], ARGV[3])
return { 'ok' }
