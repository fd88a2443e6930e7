-- Reads one page of the shared records, without the middle of large state records.
-- ARGV: cursor, number of records.
-- Returns the next cursor, the latest log entry number and the stored size of the page. Then for each
-- record its key, its first bytes and its last bytes. The last bytes are empty if the record is whole.
local FIRST, LAST = 192, 256
local page = redis.call('HSCAN', SHARED, ARGV[1], 'COUNT', ARGV[2])
local found, reply = page[2], { 'ok', page[1], tonumber(redis.call('HGET', META, 'seq') or 0), 0 }
for at = 1, #found, 2 do
    local key, value = found[at], found[at + 1]
    local is_cut = #value > FIRST + LAST and string.sub(key, 1, 6) == 'state/'
    reply[4] = reply[4] + #value
    reply[#reply + 1] = key
    reply[#reply + 1] = is_cut and string.sub(value, 1, FIRST) or value
    reply[#reply + 1] = is_cut and string.sub(value, -LAST) or ''
end
return reply
