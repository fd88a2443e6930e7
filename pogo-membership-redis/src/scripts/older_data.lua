-- Repairs of data that old releases have left. These definitions follow members.lua in the scripts of a join.
--
-- Up to 0.3.0, writers did not update the index either. index.lua detects that, and a join's scan refills the index.

-- Removes the TTLs that 0.1.0 has set, because they make keys evictable.
local function persist_keys()
    for _, key in ipairs({ MEMBERS, CONNECTIONS, CLAIMS, GONE, LOG, SIZES }) do redis.call('PERSIST', key) end
end

-- Such a TTL can delete the leases of an abandoned cluster but not its members. They get a lease that ends at `expiry`.
local function add_missing_leases(expiry)
    if redis.call('ZCARD', LEASES) >= redis.call('HLEN', MEMBERS) then return end
    for _, member in ipairs(redis.call('HKEYS', MEMBERS)) do redis.call('ZADD', LEASES, 'NX', expiry, member) end
end
