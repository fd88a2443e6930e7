-- Definitions that are prepended to every script.
--
-- KEYS: `epoch`, `settling`, the scope's `meta`, from which the scope's key prefix is derived, and
-- `absent`. keys.rs describes all keys.
local EPOCH, SETTLING, META = KEYS[1], KEYS[2], KEYS[3]
local SCOPE = string.sub(META, 1, -5)
local CONNECTIONS, SHARED, LOG, SIZES = SCOPE .. 'links', SCOPE .. 'shared', SCOPE .. 'log', SCOPE .. 'sizes'
-- Limits of the change log. A member that falls further behind reads a new snapshot.
local MAX_ENTRIES, MAX_BYTES = 10000, 67108864
-- The length of the session id at the start of a connection id.
local SESSION_BYTES = 49

-- Returns the server's time in ms, and as a label for log entries.
local time
local function wall_clock()
    time = time or redis.call('TIME')
    return time[1] * 1000 + math.floor(time[2] / 1000), time[1] .. '.' .. time[2]
end

local function hex(number)
    return string.format('%016x', number)
end

-- Redis would format a number argument as a float, which is slower.
local function decimal(number)
    return string.format('%d', number)
end

-- Redis rejects writes when it is out of memory, unless the script has already written something.
-- Scripts that keep members alive call this first.
local function allow_writes_when_full()
    redis.call('PERSIST', SCOPE .. 'beats')
end

-- Reads the log's counters: the number of its latest entry, its size, and those of index.lua.
local function read_log()
    local stored = redis.call('HMGET', META, 'seq', 'bytes', 'counted', 'indexed')
    return {
        seq = tonumber(stored[1] or 0),
        bytes = tonumber(stored[2] or 0),
        counted = tonumber(stored[3] or 0),
        indexed = tonumber(stored[4]),
    }
end

-- Appends the entry after `log.seq`, trims the log, and returns the entry's number.
--
-- `label` distinguishes entries that reuse a number after data loss. It defaults to the time. If
-- `writer` is given, the entry is recorded as that member's last write, which it later checks to
-- detect data loss.
local function append_to_log(log, fields, writer, label)
    local seq, size = log.seq + 1, 0
    for at = 1, #fields do size = size + #fields[at] end
    local count = redis.call('RPUSH', SIZES, decimal(size))
    -- The byte count of an empty log is outdated if the log has expired (older_data.lua).
    local total, kept = size + (count == 1 and 0 or log.bytes), count
    while kept > 1 and (kept > MAX_ENTRIES or total > MAX_BYTES) do
        total, kept = total - redis.call('LPOP', SIZES), kept - 1
    end
    local number = decimal(seq)
    local counters = { 'seq', number, 'bytes', decimal(total), 'counted', decimal(log.counted + 1) }
    if writer then
        counters[#counters + 1] = 'last:' .. writer
        counters[#counters + 1] = number
    end
    redis.call('HSET', META, unpack(counters))
    redis.call('XADD', LOG, number .. '-1', 'at', label or select(2, wall_clock()), unpack(fields))
    if kept < count then redis.call('XTRIM', LOG, 'MAXLEN', kept) end
    return seq
end

-- Returns nil if the session may write. Otherwise returns 'life' (the store generation changed),
-- 'late' (the connection was replaced) or 'gone' (the session ended).
local function check_session(generation, name, connection)
    if redis.call('GET', EPOCH) ~= generation then return 'life' end
    local stored = redis.call('HGET', CONNECTIONS, name)
    if stored == connection then return nil end
    if stored and string.sub(stored, 1, SESSION_BYTES) == string.sub(connection, 1, SESSION_BYTES) then return 'late' end
    return 'gone'
end
