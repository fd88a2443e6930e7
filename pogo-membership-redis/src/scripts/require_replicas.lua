-- Reads or changes the number of replicas that writes wait for. Only an operator or a Redis Cluster's
-- list of nodes lowers it, because an isolated primary sees no replica.
-- ARGV: 'lower' or 'raise', the number, the number to start from if none is stored.
-- Returns the stored number.
local stored = tonumber(redis.call('HGET', META, 'replicas'))
local bound = ARGV[1] == 'raise' and math.max or math.min
local required = bound(tonumber(ARGV[2]), stored or tonumber(ARGV[3]))

if required ~= stored then
    allow_writes_when_full()
    redis.call('HSET', META, 'replicas', decimal(required))
end
return { 'ok', required }
