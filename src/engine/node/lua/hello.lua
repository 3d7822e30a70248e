-- hello: the script of the handshake. A daemon runs it with EVAL once per connection, before it
-- loads the batch script (`docs/internals/design/data-loss.md#the-handshake`).
--
-- ARGV[1]: the server's run_id, as INFO returned it on this connection, followed by the replication
-- id that the daemon saw a moment ago, if it did.
--
-- Returns the node record as it is now. If the record belongs to another cluster, size, index or
-- format, nothing is changed. Repeating the call changes nothing.
--
-- run_id and replication id together identify the data that this server has kept without a gap. A
-- restart changes the first; having been a replica changes the second. If they differ from the
-- record, or if there is no record (a new server, or FLUSHALL), data may be missing: the node loses
-- its incarnation id, and the old id is kept aside for a recovery. A join in progress ends; data that a
-- recovery had merged still counts as kept.
--
-- Redis also changes a master's replication id when it gets its first replica. So a daemon that saw
-- the server a moment ago passes the id that it had then. If the server has not been a replica
-- since, it keeps its incarnation id.
--
-- Data that is kept aside is marked as a copy of unknown age, unless the server has loaded it from its
-- append-only file (`docs/internals/design/recovery.md#replicas-and-snapshots`).
--
-- A record without an incarnation id, now or kept aside, on a server without a member list is replaced: a
-- daemon wrote it but never founded a cluster, perhaps because of a wrong configuration.
local replication = redis.call('INFO', 'replication')
local run = string.sub(ARGV[1], 1, RUN_ID_LENGTH) .. string.match(replication, 'master_replid:(%x+)')
-- A former replica has its master's id as the second one, for the duration of repl-backlog-ttl.
local was_no_replica = string.find(replication, 'master_replid2:' .. string.rep('0', 40), 1, true)
redis.pcall('UNLINK', NO_KEY)

-- A server that switches its file on at run time gets CONFIG SET, and has to rewrite the file. A replica that has
-- restarted without its master has received nothing, but was promoted. CONFIG RESETSTAT clears the counts, and a
-- server may hide them. A command that fails while the file is loaded is skipped, and counts as an unexpected error.
local function has_loaded_its_file()
  local info = redis.call('INFO', 'persistence', 'stats', 'commandstats')
  local function has(text)
    return string.find(info, text, 1, true)
  end
  local may_be_switched = has('cmdstat_config|set:') and not (has('aof_rewrites:0') and has('aof_rewrite_scheduled:0'))
  return has('aof_enabled:1') and not may_be_switched and has('unexpected_error_replies:0')
    and was_no_replica and has('total_net_repl_input_bytes:0') and has('cmdstat_')
    and not (has('cmdstat_replicaof:') or has('cmdstat_slaveof:') or has('cmdstat_config|resetstat:'))
end

local raw = redis.call('GET', NODE_KEY)
local node = raw and cmsgpack.unpack(raw)
if node and node[NODE_INCARNATION] == '' and node[NODE_ASIDE] == '' and not redis.call('GET', MEMBERS_KEY) then
  node = nil
end
if node then
  -- NODES is 0 if the daemon has the servers from the member list.
  local is_same_size = NODES == 0 or node[NODE_NODES] == NODES
  local is_own = node[NODE_FORMAT] == FORMAT and node[NODE_CLUSTER] == CLUSTER and node[NODE_INDEX] == INDEX
  if is_own and is_same_size and node[NODE_RUN] ~= run then
    if node[NODE_RUN] ~= ARGV[1] or not was_no_replica then
      if node[NODE_INCARNATION] ~= '' and node[NODE_PHASE] == SERVING then
        node[NODE_ASIDE] = node[NODE_INCARNATION]
      end
      node[NODE_INCARNATION], node[NODE_PHASE], node[NODE_RECOVERY] = '', SERVING, ''
      if node[NODE_ASIDE] ~= '' and not has_loaded_its_file() then
        redis.call('SET', COPY_KEY, node[NODE_ASIDE])
      end
    end
    node[NODE_RUN] = run
    redis.call('SET', NODE_KEY, cmsgpack.pack(node))
  end
else
  node = { FORMAT, CLUSTER, NODES, INDEX, '', run, '', '', '', SERVING, '0', '', 0, 0 }
  redis.call('SET', NODE_KEY, cmsgpack.pack(node))
end
return cmsgpack.pack(node)
