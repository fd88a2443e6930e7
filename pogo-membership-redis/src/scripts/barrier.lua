-- Makes a write, so that a following WAIT on this connection covers all earlier writes on the server.
-- This script is sent whole each time, so it omits common.lua. KEYS are the same.

-- A full server accepts this command, and then the script's other writes.
redis.call('PERSIST', KEYS[3])
return redis.call('HINCRBY', KEYS[3], 'barriers', 1)
