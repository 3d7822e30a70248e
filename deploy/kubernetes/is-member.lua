-- Generated from deploy/helm/majorityd.
-- Health check for a Redis server: is it a member of its cluster? A new or restarted server is not,
-- until the daemons have copied all data to it. Do not stop another server before that. The check also
-- fails while the daemons can't repair a damaged record, so that a rolling restart stops.
--
--   redis-cli -e --eval is-member.lua      exits with 0 or 1
--
-- It reads the node record; src/engine/node/keyspace.rs lists its fields.
local record = redis.call('GET', '{majorityd}:node')
if not record then
  return redis.error_reply('NOTMEMBER no daemon has found this server yet')
end
local node = cmsgpack.unpack(record)
local run, incarnation, phase = node[6], node[7], node[10]
-- The replication id follows the run_id. It changes after every restart, and if the server was a
-- replica.
local replication_id = string.sub(run, 41)
local has_kept = string.find(redis.call('INFO', 'replication'), 'master_replid:' .. replication_id, 1, true)
if not has_kept or incarnation == '' then
  return redis.error_reply('NOTMEMBER it waits to join again since its last start')
elseif phase ~= 0 then
  return redis.error_reply('NOTMEMBER it is joining: records are being copied to it')
elseif redis.call('ZCARD', '{majorityd}:n:255') > 0 then
  return redis.error_reply('DAMAGED a record is not repaired yet, and this server may have its last good copy')
end
-- With appendfsync always, the answer then waits for the disk, so a probe with a timeout notices a slow one.
redis.pcall('SET', '{majorityd}:probe', '')
return redis.status_reply('MEMBER')
