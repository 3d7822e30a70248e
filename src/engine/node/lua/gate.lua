-- The gate: a batch may only touch records if the node record belongs to this cluster, and if the
-- daemon has the same member list as the node (`docs/internals/protocol.md#membership`).
--
-- Needs: byte, sub, find, pack, unpack_all, raws, list_vid, known_id, known_writes, older_id, older_writes
-- Offers: raw_node, cluster_id, run, incarnation, aside, phase, writes, info, own_list, shut
-- Offers: forget_incarnation, vid_in, closed

raw_node = raws[RAW_NODE]
if not raw_node then
  -- The node record has been deleted since the handshake (FLUSHALL), and with it all data.
  return pack({ BATCH_NO_RECORD })
end
local format, cluster, index, _
-- Offset 1 skips the array header.
_, format, cluster, _, index, cluster_id, run, incarnation, aside, _, phase =
  cmsgpack.unpack_limit(raw_node, NODE_PHASE, 1)

-- A server that was a replica has its master's node record, or an older one of its own. It is
-- recognized by the replication id. A replica has the id of its master, so the role is checked, too.
info = redis.call('INFO', 'replication', 'stats')
local section = find(info, '# Replication', 1, true) or 1
local has_kept = find(info, 'role:master', section, true)
  and find(info, 'master_replid:' .. sub(run, RUN_ID_LENGTH + 1), section, true)
if format ~= FORMAT or cluster ~= CLUSTER or index ~= INDEX or not has_kept then
  return pack({ BATCH_FOREIGN })
end

-- Takes the incarnation id away, and keeps none aside: a recovery must not trust the data either.
function forget_incarnation(node)
  node[NODE_INCARNATION], node[NODE_ASIDE], node[NODE_PHASE], node[NODE_RECOVERY] = '', '', SERVING, ''
  redis.pcall('UNLINK', NO_KEY)
  redis.pcall('SET', NODE_KEY, cmsgpack.pack(node))
end

-- The number of batches that have changed something. A machine that was restored with its RAM has the same run,
-- and a lower number.
writes = tonumber(raws[RAW_WRITES] or 0)
local expected = known_id == incarnation and known_writes or older_id == incarnation and older_writes
if expected and writes < expected then
  forget_incarnation(unpack_all(raw_node))
  return pack({ BATCH_WENT_BACK })
end

-- The vid in the record of a member list; '' if there is no list, or a damaged one.
function vid_in(list)
  return list and byte(list, VERSION) == FORMAT and sub(list, REST, REST + 15) or ''
end

-- Returns the answer for operations on records if the gate is closed, or nil if it is open.
function closed(nodes_list, daemons_list, id, join_phase)
  if nodes_list == '' or daemons_list ~= nodes_list then
    return GATED
  end
  if id == '' then
    return NOT_SERVING
  end
  if join_phase ~= SERVING then
    return NOT_SERVING
  end
end

own_list = vid_in(raws[RAW_MEMBERS])
shut = closed(own_list, list_vid, incarnation, phase)
