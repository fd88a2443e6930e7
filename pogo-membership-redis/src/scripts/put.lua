-- Writes shared records with compare-and-set.
-- ARGV: store generation, member name, connection id, 'removals' if a full server must accept the
-- records (otherwise empty), then for each record its key, expected revision (empty if absent) and
-- value.
-- Returns the log entry number (0 if nothing was written), then for each record 1 on success or the
-- stored value on conflict.
if ARGV[4] == 'removals' then allow_writes_when_full() end
local name, connection = ARGV[2], ARGV[3]
local refused = check_session(ARGV[1], name, connection)
if refused then return { refused } end
local seq, fields, reply = 0, {}, { 'ok', 0 }
for at = 5, #ARGV, 3 do
    local key, read = ARGV[at], ARGV[at + 1]
    local stored = redis.call('HGET', SHARED, key)
    if (stored and string.sub(stored, 1, 16) or '') == read then
        if seq == 0 then seq = next_entry() end
        redis.call('HSET', SHARED, key, hex(seq) .. ARGV[at + 2])
        fields[#fields + 1] = '/' .. key
        fields[#fields + 1] = hex(seq) .. ARGV[at + 2]
        reply[#reply + 1] = 1
    else
        reply[#reply + 1] = stored or ''
    end
end
if seq > 0 then
    append_to_log(seq, fields)
    record_last_write(name, connection, seq)
    reply[2] = seq
end
return reply
