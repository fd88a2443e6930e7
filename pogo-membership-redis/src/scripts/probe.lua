-- Replaces a member's nonce, with which it checks that two connections reach the same server.
-- ARGV: member name, new nonce (empty to delete it).
-- Returns the previous nonce.
allow_writes_when_full()
local field = 'probe:' .. ARGV[1]
local previous = redis.call('HGET', META, field)
if ARGV[2] == '' then redis.call('HDEL', META, field) else redis.call('HSET', META, field, ARGV[2]) end
return { 'ok', previous }
