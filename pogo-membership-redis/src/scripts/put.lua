-- Writes shared records with compare-and-set.
-- ARGV: store generation, member name, connection id, 'removals' if a full server must accept the
-- records (otherwise empty), the log entry's label, then four arguments for each record: its key,
-- condition, value and summary (empty if it has none). The condition is empty if the record must be
-- absent, 'r' and its revision, or 's' and its encoded stamp.
-- Returns the log entry number (0 if nothing was written), then for each record 1 on success or the
-- stored value on conflict.
if ARGV[4] == 'removals' then allow_writes_when_full() end
local name, connection = ARGV[2], ARGV[3]
local keys, has_large = {}, false
for at = 6, #ARGV, 4 do
    keys[#keys + 1] = ARGV[at]
    has_large = has_large or is_large(ARGV[at], ARGV[at + 2])
end
local refused = check_session(ARGV[1], name, connection)
if refused then return { refused } end

local function holds(condition, stored)
    if condition == '' or not stored then return condition == '' and not stored end
    local from = string.sub(condition, 1, 1) == 's' and 17 or 1
    return string.sub(stored, from, from + #condition - 2) == string.sub(condition, 2)
end

-- Returns the stored value of each key. If one large state will replace another, it returns only the
-- ends of the old one.
local function read_stored(log)
    if not has_large then return redis.call('HMGET', SHARED, unpack(keys)) end
    local known, stored = read_ends(log, keys), {}
    for index, key in ipairs(keys) do
        local condition, value = unpack(ARGV, 4 * index + 3, 4 * index + 4)
        local is_replaced = known[index] and is_large(key, value) and holds(condition, known[index])
        stored[index] = is_replaced and known[index] or redis.call('HGET', SHARED, key)
    end
    return stored
end

-- Creates the index for the scope's first large state. With more records than this, that would block
-- the server, so the next join fills the index.
local MAX_INDEXED_AT_ONCE = 5000
local function create_index(log)
    local fills = redis.call('HLEN', SHARED) <= MAX_INDEXED_AT_ONCE
    if fills then
        for _, key in ipairs(redis.call('HKEYS', SHARED)) do redis.call('HSET', INDEX, key, '') end
    end
    redis.call('HSET', META, 'indexed', fills and log.seq - log.counted or INCOMPLETE)
end

local log = read_log()
local revision = hex(log.seq + 1)
local written, entries, fields, reply = {}, {}, {}, { 'ok', 0 }
for index, stored in ipairs(read_stored(log)) do
    local key, condition, value, summary = unpack(ARGV, 4 * index + 2, 4 * index + 5)
    if holds(condition, stored) then
        local is_summary = summary ~= ''
        local record = revision .. value
        written[#written + 1] = key
        written[#written + 1] = record
        if is_large(key, record) or (log.indexed and (not stored or is_large(key, stored))) then
            entries[#entries + 1] = key
            entries[#entries + 1] = index_entry(key, record)
        end
        fields[#fields + 1] = (is_summary and '~' or '/') .. key
        fields[#fields + 1] = is_summary and revision .. summary or record
        reply[#reply + 1] = 1
    else
        reply[#reply + 1] = stored or ''
    end
end
if #written > 0 then
    redis.call('HSET', SHARED, unpack(written))
    if #entries > 0 then
        if not log.indexed then create_index(log) end
        redis.call('HSET', INDEX, unpack(entries))
    end
    reply[2] = append_to_log(log, fields, name, ARGV[5])
end
return reply
