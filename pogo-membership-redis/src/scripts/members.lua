-- Members, leases and claims. These definitions follow common.lua in the scripts that use them. Redis
-- evaluates every definition on every call, so the frequent writes omit them.
local MEMBERS, LEASES, SUCCESSORS = SCOPE .. 'members', SCOPE .. 'beats', SCOPE .. 'heirs'
local CLAIMS, GONE = SCOPE .. 'claims', SCOPE .. 'gone'
local CURSORS, NAMES, SETTLING_UNTIL = SCOPE .. 'cursors', SCOPE .. 'names', SETTLING .. '-until'
-- An unused member name is forgotten after this many ms.
local DAY = 86400000
-- This many bytes of the log are kept after all members have read them. A returning member compares
-- its last entry to detect data loss.
local TAIL_BYTES = 262144
-- Maximum number of read entries removed per call.
local TRIM_BATCH = 2000
-- Maximum number of claims released per call, so that no script blocks the server for long.
local RELEASE_BATCH = 500

-- Returns whether claims are blocked because the store has lost data.
local function is_settling()
    if tonumber(redis.call('GET', SETTLING_UNTIL) or 0) > wall_clock() then return true end
    redis.call('DEL', SETTLING_UNTIL)
    return redis.call('EXISTS', SETTLING) == 1
end

-- Returns the last log entry that every member has read. A member that has reported no position,
-- because it is joining, counts as having read nothing.
local function read_by_all(newest)
    local connections, position = redis.call('HGETALL', CONNECTIONS), newest
    for at = 1, #connections, 2 do
        local cursor = redis.call('HGET', CURSORS, connections[at]) or ''
        if string.sub(cursor, 1, SESSION_BYTES) ~= string.sub(connections[at + 1], 1, SESSION_BYTES) then return 0 end
        position = math.min(position, tonumber(string.sub(cursor, SESSION_BYTES + 1)))
    end
    return position
end

-- Removes the entries before the last one that every member has read, down to TAIL_BYTES.
local function trim_read_entries()
    local total = tonumber(redis.call('HGET', META, 'bytes') or 0)
    if total <= TAIL_BYTES then return end
    local count, newest = redis.call('LLEN', SIZES), tonumber(redis.call('HGET', META, 'seq'))
    local removable = math.min(read_by_all(newest) - (newest - count + 1), TRIM_BATCH)
    if removable <= 0 then return end
    local drop = 0
    for _, size in ipairs(redis.call('LRANGE', SIZES, 0, removable - 1)) do
        if total <= TAIL_BYTES then break end
        total, drop = total - size, drop + 1
    end
    redis.call('HSET', META, 'bytes', total)
    redis.call('LTRIM', SIZES, drop, -1)
    redis.call('XTRIM', LOG, 'MAXLEN', count - drop)
end

-- Marks a member name as in use, and forgets names that have been unused for a day.
local function touch_name(name)
    local wall = wall_clock()
    redis.call('ZADD', NAMES, wall, name)
    for _, unused in ipairs(redis.call('ZRANGEBYSCORE', NAMES, '-inf', wall - DAY, 'LIMIT', 0, 100)) do
        if redis.call('HEXISTS', MEMBERS, unused) == 1 then
            redis.call('ZADD', NAMES, wall, unused)
        else
            redis.call('DEL', SCOPE .. 'last:' .. unused)
            redis.call('HDEL', META, 'last:' .. unused, 'probe:' .. unused)
            redis.call('HDEL', CURSORS, unused)
            redis.call('HDEL', SCOPE .. 'holds', unused)
            redis.call('HDEL', SUCCESSORS, unused)
            redis.call('ZREM', NAMES, unused)
        end
    end
end

-- Advances and returns the lease clock. It follows the server's clock but ignores backward steps
-- and steps above half a TTL, so a server pause or clock change expires no lease.
local function lease_clock(ttl)
    local wall = wall_clock()
    local known = redis.call('HMGET', META, 'now', 'wall')
    local now, last = tonumber(known[1] or 0), tonumber(known[2] or wall)
    local passed = wall - last
    if passed > 0 and passed <= ttl / 2 then now = now + passed end
    redis.call('HSET', META, 'now', now, 'wall', wall)
    return now
end

-- Removes a member. `why` is 'l' (left), 'f' (failed) or 'r' (replaced).
local function remove_member(name, why)
    local session = string.sub(redis.call('HGET', CONNECTIONS, name) or '', 1, SESSION_BYTES)
    redis.call('HDEL', MEMBERS, name)
    redis.call('HDEL', CONNECTIONS, name)
    redis.call('ZREM', LEASES, name)
    redis.call('HDEL', SCOPE .. 'holds', name)
    redis.call('UNLINK', SCOPE .. 'said:' .. session)
    redis.call('SADD', GONE, session)
    append_to_log(read_log(), { '-' .. name, why .. session })
end

-- Releases one batch of an ended session's claims. Returns the number of ended sessions still to
-- process.
local function release_orphaned_claims()
    local session = redis.call('SRANDMEMBER', GONE)
    if not session then return 0 end
    local claims = redis.call('SPOP', SCOPE .. 'held:' .. session, RELEASE_BATCH)
    if #claims > 0 then
        redis.call('HDEL', CLAIMS, unpack(claims))
        local fields = {}
        for _, claim in ipairs(claims) do
            fields[#fields + 1] = '=' .. claim
            fields[#fields + 1] = ''
        end
        append_to_log(read_log(), fields)
    end
    if #claims < RELEASE_BATCH then redis.call('SREM', GONE, session) end
    return redis.call('SCARD', GONE)
end

-- Removes members whose leases have expired, then releases one batch of claims.
local function expire_leases(now)
    for _, name in ipairs(redis.call('ZRANGEBYSCORE', LEASES, '-inf', now, 'LIMIT', 0, 100)) do
        local successor = redis.call('HGET', SUCCESSORS, name)
        if successor and tonumber(successor) > now then remove_member(name, 'r') else remove_member(name, 'f') end
    end
    return release_orphaned_claims()
end
