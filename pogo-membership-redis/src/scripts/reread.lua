-- Reads the current value of each shared record that the log names after a position, for a dump.
-- ARGV: store generation, member name, connection id, the last entry that is done (-1 to begin at the
-- end of the log), and the number of fields of the next entry that are done.
-- Returns the new position in the same form, and the number of entries after it. That number is -1 if
-- the log no longer has the next entry. Then each key and its value, which is nil if it was deleted.

-- This changes nothing, but fails on a demoted primary, which may be stale.
allow_writes_when_full()
local refused = check_session(ARGV[1], ARGV[2], ARGV[3])
if refused then return { refused } end

-- These limit how long the server is blocked. One more record or entry may follow the last byte.
local MAX_READ_BYTES, MAX_STEPS = 4194304, 4000
local newest, entry, done = read_log().seq, tonumber(ARGV[4]), tonumber(ARGV[5])
if entry < 0 then entry = newest end
local reply, seen, bytes, steps = { 'ok', 0, 0, 0 }, {}, 0, 0

-- Returns whether all fields of the entry are done.
local function reread(fields)
    local size = 0
    for at = 2 * done + 1, #fields, 2 do
        if bytes >= MAX_READ_BYTES then return false end
        local kind, key = string.sub(fields[at], 1, 1), string.sub(fields[at], 2)
        if (kind == '/' or kind == '~' or kind == '!') and not seen[key] then
            local value = redis.call('HGET', SHARED, key)
            seen[key] = true
            reply[#reply + 1] = key
            reply[#reply + 1] = value
            bytes = bytes + (value and #value or 0)
        end
        done, steps, size = done + 1, steps + 1, size + #fields[at + 1]
    end
    bytes = bytes + size
    return true
end

while entry < newest and bytes < MAX_READ_BYTES and steps < MAX_STEPS do
    local id = decimal(entry + 1) .. '-1'
    local found = redis.call('XRANGE', LOG, id, id)[1]
    if not found then return { 'ok', entry, done, -1 } end
    if reread(found[2]) then entry, done = entry + 1, 0 end
end
reply[2], reply[3], reply[4] = entry, done, newest - entry
return reply
