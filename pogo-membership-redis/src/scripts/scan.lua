-- Reads one page of the shared records, without the middle of large state records.
-- ARGV: cursor ('0' at first), number of records.
-- Returns the next cursor ('0' at the end), the latest log entry number and the bytes read. Then for
-- each record its key, its first bytes and its last bytes. The last bytes are empty if the record is
-- whole. A scan can start over, and so return a record twice.
--
-- A cursor is the kind of pass, a colon, and the cursor of HSCAN:
--   'index'   scans the index.
--   'plain'   scans the records, until it finds a large state.
--   a number  scans the records and fills the index. It is the number of uncounted entries at its start.
--   'full'    scans the records, because the server has rejected a write to the index.
local log = read_log()
local uncounted = log.seq - log.counted
local is_current = log.indexed == uncounted and redis.call('HLEN', INDEX) >= redis.call('HLEN', SHARED)
local pass, cursor = string.match(ARGV[1], '^(.+):(%d+)$')
if not pass or (pass == 'index' and not is_current) then
    pass, cursor = is_current and 'index' or log.indexed and decimal(uncounted) or 'plain', '0'
end

-- Makes writers update the index. Returns false on a full server, which checks only a script's first
-- write.
local function enable_index()
    return type(redis.pcall('HSETNX', META, 'indexed', INCOMPLETE)) == 'number'
end

local reply = { 'ok', '0', log.seq, 0 }
local function add(key, value, is_cut)
    reply[4] = reply[4] + #value
    reply[#reply + 1] = key
    reply[#reply + 1] = is_cut and string.sub(value, 1, FIRST_BYTES) or value
    reply[#reply + 1] = is_cut and string.sub(value, -LAST_BYTES) or ''
end

-- Returns the record of an index entry, or its ends. A stored entry can outlast its record.
local function resolve(key, entry)
    if entry ~= '' and redis.call('HEXISTS', SHARED, key) == 1 then return entry end
    local value = redis.call('HGET', SHARED, key)
    if not value then
        redis.pcall('HDEL', INDEX, key)
    elseif is_large(key, value) then
        redis.pcall('HSET', INDEX, key, ends(value))
    end
    return value
end

if tonumber(pass) and not enable_index() then pass = 'full' end
local fills = tonumber(pass)
-- HSCAN cannot limit a page by bytes, and the member learns the size of the records only from the first page.
local FIRST_COUNT = '4'
local count = ARGV[1] == '0' and FIRST_COUNT or ARGV[2]
local page = redis.call('HSCAN', pass == 'index' and INDEX or SHARED, cursor, 'COUNT', count)
local found, has_large = page[2], false
for at = 1, #found, 2 do
    local key, value = found[at], found[at + 1]
    if pass == 'index' then value = resolve(key, value) end
    if fills then redis.call('HSET', INDEX, key, index_entry(key, value)) end
    if value then
        has_large = has_large or is_large(key, value)
        add(key, value, #value >= FIRST_BYTES + LAST_BYTES and is_state(key))
    end
end
if pass == 'plain' and has_large then
    reply[2] = decimal(uncounted) .. ':0'
elseif page[1] ~= '0' then
    reply[2] = pass .. ':' .. page[1]
elseif fills == uncounted then
    redis.call('HSET', META, 'indexed', pass)
end
return reply
