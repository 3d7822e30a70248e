-- found, begin_join, merge, lacking and end_join: how a node gets an incarnation id, and the data of other
-- nodes (`docs/internals/design/identity.md#founding` and
-- `docs/internals/protocol.md#when-a-node-loses-its-data`). They ignore the gate, because a node without an
-- incarnation serves no other operations. All of them answer ACCEPTED, or {CONFLICT, promise on the member
-- list}.
--
-- Needs: byte, sub, head_of, now_us, incarnation, phase, own_list, below, stamps_in, is_damaged, time_bytes, times_of
-- Needs: load, rewrite, store_node, raise_floor, is_current, refused
-- Changes: writes, floor, operations, node
-- Offers: store_moved_node

-- found: gives this node its first incarnation id when a cluster is founded. The founding daemon sends it
-- once to each node. Refused unless the node's member list is that of the founding, given by its
-- ballot, and nothing has been promised on it since: a daemon that starts over sends a prepare
-- first, and from then on no late message of the first founder may create a member.
-- Also refused after a restart: these files may be from before a cluster that has granted leases.
operations[FOUND] = function(founding, id, run)
  local list = load(MEMBERS)
  local has_restarted = run ~= '' and run ~= node[NODE_RUN]
  if own_list ~= founding or sub(list, 1, 16) ~= founding or incarnation ~= '' or has_restarted then
    return refused()
  end
  node[NODE_INCARNATION], node[NODE_ID] = id, sub(list, REST + 16, REST + 31)
  store_node()
  return ACCEPTED
end

-- Stores the node record and the time of this progress.
function store_moved_node()
  node[NODE_MOVED] = now_us
  store_node()
end

-- begin_join: gives the node a new incarnation id, under the list that introduced it, and once per id.
-- Without a recovery (''), all data of this cluster is deleted, except the member list and what
-- daemons reported about other nodes. The floor and the count of writes go at once; records go in
-- slices, during the merges that follow. With a recovery (its ballot), the data stays, and the
-- node's promise on the list must still be that of the recovery. An existing incarnation id is kept
-- aside.
operations[BEGIN_JOIN] = function(vid, id, recovery)
  if own_list ~= vid or node[NODE_BEGUN] == id then
    return refused()
  end
  if recovery ~= '' and not is_current(recovery) then
    return refused()
  end
  if recovery ~= '' and incarnation ~= '' and phase == SERVING then
    -- This node still has its data. If it restarts before the end, the id kept aside shows that.
    node[NODE_ASIDE] = incarnation
  end
  node[NODE_INCARNATION], node[NODE_BEGUN], node[NODE_RECOVERY], node[NODE_MERGED] = id, id, recovery, 0
  node[NODE_ID] = sub(load(MEMBERS), REST + 16, REST + 31)
  if recovery ~= '' then
    node[NODE_PHASE] = MERGING
  else
    node[NODE_PHASE], node[NODE_CURSOR], node[NODE_ASIDE] = WIPING, '0', ''
    floor, writes = ZERO, 0
    redis.call('UNLINK', FLOOR_KEY, WRITES_KEY)
  end
  store_moved_node()
  return ACCEPTED
end

-- Deletes some of the old data. 500 keys take a fraction of a millisecond.
local function wipe()
  local page, old = redis.call('SCAN', node[NODE_CURSOR], 'MATCH', '{majorityd}:*', 'COUNT', 500), {}
  for _, key in ipairs(page[2]) do
    local kind = sub(key, 13, 14)
    if (kind == 'r:' or kind == 'i:' or kind == 'n:') and key ~= MEMBERS_KEY then
      old[#old + 1] = key
    end
  end
  if #old > 0 then
    redis.call('UNLINK', unpack(old))
  end
  node[NODE_CURSOR] = page[1]
  if page[1] == '0' then
    node[NODE_PHASE] = MERGING
  end
  store_moved_node()
end

-- Merges one record. The highest ballot wins, and the highest promise. Stamps that are new here
-- begin now, because one source's clock proves nothing. The daemon backdates them afterwards.
--
-- A record that the node can't read stays damaged, here or from the daemon: the other copies alone may lack a
-- committed value, and nothing would show that. wire/damage.rs says what the daemon sends for a damaged source.
local function merged(own, theirs, times)
  if is_damaged(theirs) then
    return theirs
  end
  -- The usual case for all sources but the first: the same promise and ballot.
  if own and sub(own, 1, VERSION) == sub(theirs, 1, VERSION) then
    return own
  end
  local record, promise = own, sub(theirs, 1, 16)
  if not own or below(sub(own, BALLOT, VERSION), sub(theirs, BALLOT, VERSION), 16) then
    local state, count = byte(theirs, STATE) % COPIED, stamps_in(theirs)
    record = sub(theirs, 1, VERSION) .. string.char(state + COPIED)
      .. sub(theirs, GUARD, #theirs - TIME_LENGTH * count) .. (times or times_of(theirs, own))
  end
  if not own then
    return record
  end
  if own and below(promise, own, 16) then
    promise = sub(own, 1, 16)
  end
  return promise .. sub(record, BALLOT)
end

-- The same for a record that ends with the ages of its stamps, in milliseconds. q nodes have confirmed them.
local function merged_with_ages(own, theirs)
  if own or is_damaged(theirs) then
    return merged(own, theirs)
  end
  local times = ''
  for at = #theirs + 1 - TIME_LENGTH * stamps_in(theirs), #theirs, TIME_LENGTH do
    times = times .. time_bytes(now_us - 1000 * head_of(theirs, at))
  end
  return merged(own, theirs, times)
end

-- Whether merges and the end of a join for this incarnation id are too late. A recovery ends as soon as a
-- higher ballot is promised on the member list.
local function is_over(id)
  local recovery = node[NODE_RECOVERY]
  return incarnation ~= id or phase == SERVING or recovery ~= '' and not is_current(recovery)
end

-- merge: adds records of another node, given as keys and records in turn. Also answers WIPING_YET if
-- old data is still being deleted. Then nothing was merged, and the daemon sends it again. If the
-- node's own records are large, it may answer {PARTLY, number of merged rows}.
operations[MERGE] = function(id, their_floor, rows, has_ages)
  if is_over(id) then
    return refused()
  end
  if phase == WIPING then
    wipe()
    return WIPING_YET
  end
  raise_floor(their_floor)
  local answer, count = rewrite(rows, has_ages == 1 and merged_with_ages or merged)
  node[NODE_MERGED] = node[NODE_MERGED] + count
  store_moved_node()
  return answer
end

-- lacking: answers {LACKING_OF, [key, …]} with those of the keys that have no record here.
operations[LACKING] = function(id, keys)
  if is_over(id) or phase == WIPING then
    return refused()
  end
  local lacking = {}
  for _, key in ipairs(keys) do
    -- Records may be large. After an error the record is copied again, which is harmless.
    local length = redis.pcall('STRLEN', RECORDS .. key)
    lacking[#lacking + 1] = (type(length) ~= 'number' or length == 0) and key or nil
  end
  node[NODE_MERGED] = node[NODE_MERGED] + #keys - #lacking
  store_moved_node()
  return { LACKING_OF, lacking }
end

-- end_join: the copy is complete. No more merges are accepted, and the id kept aside is dropped. It
-- may be repeated.
operations[END_JOIN] = function(id)
  if incarnation == id and phase == SERVING then
    return ACCEPTED
  end
  if is_over(id) or phase == WIPING then
    return refused()
  end
  node[NODE_PHASE], node[NODE_RECOVERY], node[NODE_ASIDE] = SERVING, '', ''
  store_moved_node()
  return ACCEPTED
end
