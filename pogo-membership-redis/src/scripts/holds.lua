-- Hold counters. These definitions follow common.lua in the scripts that use them.
local HOLDS = SCOPE .. 'holds'

-- Returns a session's counter. A field that an earlier session has left counts as 0.
local function hold_counter(name, session)
    local stored = redis.call('HGET', HOLDS, name) or ''
    if string.sub(stored, 1, SESSION_BYTES) ~= session then return 0 end
    return tonumber(string.sub(stored, SESSION_BYTES + 1))
end
