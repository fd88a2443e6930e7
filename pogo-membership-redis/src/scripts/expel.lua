-- Ends another member's session, unless it holds a claim.
-- ARGV: store generation, member name, connection id, then the other member's name and session id.
-- Returns 1 if it has ended the session, 2 if the session holds a claim, and 0 if there is none.
allow_writes_when_full()
local refused = check_session(ARGV[1], ARGV[2], ARGV[3])
if refused then return { refused } end

local name, session = ARGV[4], ARGV[5]
if string.sub(redis.call('HGET', CONNECTIONS, name) or '', 1, SESSION_BYTES) ~= session then return { 'ok', 0 } end
if redis.call('SCARD', SCOPE .. 'held:' .. session) > 0 then return { 'ok', 2 } end

remove_member(name, 'f')
return { 'ok', 1 }
