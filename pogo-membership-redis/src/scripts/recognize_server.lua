-- Checks whether a server that hides its sync policy has restarted since a member last saw it.
-- ARGV: 'check' or 'follow', and the server's `run_id`, `master_replid` and `master_replid2`.
-- Returns 'same', 'restarted', or 'untracked' for a cluster that has never relied on this check.
-- 'follow' records the server even after a restart.
local run, history, former_history = ARGV[2], ARGV[3], ARGV[4]
local stored = redis.call('HMGET', META, 'run', 'history', 'seq', 'replicas')

local verdict = 'restarted'
if not stored[1] then
    -- Only 0.8.0 stores state without writing `replicas`.
    verdict = stored[3] and not stored[4] and 'same' or 'untracked'
elseif stored[1] == run or stored[2] == former_history then
    -- A promoted replica names the history that it continues. A server that has loaded its append-only file does not.
    verdict = 'same'
end

if (verdict == 'same' or ARGV[1] == 'follow') and (stored[1] ~= run or stored[2] ~= history) then
    allow_writes_when_full()
    redis.call('HSET', META, 'run', run, 'history', history)
end
return { 'ok', verdict }
