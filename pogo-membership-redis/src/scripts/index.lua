-- The index of the shared records. These definitions follow common.lua in the scripts that use it.
--
-- Redis cannot read part of a hash's value, and before 7.4 it cannot scan a hash without its values.
-- A scope with large states therefore has a second hash with the same keys, for joins to scan. It
-- holds the ends of each large state. An empty entry means that the record itself must be read.
--
-- `counted` is the number of log entries whose writers have updated the index. Stored data can have
-- other entries (older_data.lua), so the index is current only while `indexed` equals their number.
-- Without `indexed`, the scope has no index.
local INDEX = SCOPE .. 'index'
local FIRST_BYTES, LAST_BYTES = 192, 512
-- Smaller states cost a join little more than their index entries would.
local LARGE_BYTES = 4096
-- The value of `indexed` for an index that a join has yet to fill.
local INCOMPLETE = -1

local function is_state(key)
    return string.sub(key, 1, 6) == 'state/'
end

local function is_large(key, value)
    return #value > LARGE_BYTES and is_state(key)
end

-- Returns the bytes from which a member derives the summary of a state.
local function ends(value)
    return string.sub(value, 1, FIRST_BYTES) .. string.sub(value, -LAST_BYTES)
end

local function index_entry(key, value)
    return is_large(key, value) and ends(value) or ''
end

-- Returns the ends of the large states among `keys`, by position. They save copying those states into
-- the script. The result is empty unless the index is current.
local function read_ends(log, keys)
    local found = {}
    if log.indexed ~= log.seq - log.counted then return found end
    for at, entry in ipairs(redis.call('HMGET', INDEX, unpack(keys))) do
        -- A stored index entry can outlast its record.
        if entry and entry ~= '' and redis.call('HEXISTS', SHARED, keys[at]) == 1 then found[at] = entry end
    end
    return found
end
