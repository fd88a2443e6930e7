-- Reads or changes the number of replicas that writes wait for. Only an operator lowers it, because an
-- isolated primary sees no replica.
-- ARGV: 'set' or 'raise', the number, the number to start from if none is stored.
-- Returns the stored number.
local stored = tonumber(redis.call('HGET', META, 'replicas'))
local required = tonumber(ARGV[2])
if ARGV[1] == 'raise' then required = math.max(required, stored or tonumber(ARGV[3])) end

if required ~= stored then
    allow_writes_when_full()
    redis.call('HSET', META, 'replicas', decimal(required))
end
return { 'ok', required }
