-- Ends another member's session, unless its hold counter is above the given one.
-- ARGV: store generation, member name, connection id, then the other member's name, session id and counter.
-- Returns 1 if it has ended the session, 2 if the counter is higher, and 0 if there is no such session.
-- After a 1 follows the number of ended sessions with unreleased claims.
allow_writes_when_full()
local refused = check_session(ARGV[1], ARGV[2], ARGV[3])
if refused then return { refused } end

local name, session = ARGV[4], ARGV[5]
if string.sub(redis.call('HGET', CONNECTIONS, name) or '', 1, SESSION_BYTES) ~= session then return { 'ok', 0 } end
if hold_counter(name, session) > tonumber(ARGV[6]) then return { 'ok', 2 } end

remove_member(name, 'f')
return { 'ok', 1, release_orphaned_claims() }
