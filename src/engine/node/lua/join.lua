-- found, begin_join, merge, lacking and end_join: how a node gets an incarnation id, and the data of other
-- nodes (`docs/internals/design/identity.md#founding` and
-- `docs/internals/protocol.md#when-a-node-loses-its-data`). They ignore the gate, because a node without an
-- incarnation serves no other operations. All but lacking answer ACCEPTED, or {CONFLICT, promise on the member
-- list}.
--
-- Needs: byte, sub, head_of, now_us, incarnation, phase, own_list, below, stamps_in, is_damaged, time_bytes, times_of
-- Needs: move, write_index, load, rewrite, store_node, raise_floor, is_current, refused
-- Changes: writes, wrote, floor, operations, node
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
local function merged(own, theirs, state_byte)
  if is_damaged(theirs) then
    return theirs
  end
  if own and sub(own, 1, VERSION) == sub(theirs, 1, VERSION) then
    return own
  end
  local record, promise = own, sub(theirs, 1, 16)
  if not own or below(sub(own, BALLOT, VERSION), sub(theirs, BALLOT, VERSION), 16) then
    local state, count = byte(theirs, STATE) % COPIED, stamps_in(theirs)
    record = sub(theirs, 1, VERSION) .. (state_byte or string.char(state + COPIED))
      .. sub(theirs, GUARD, #theirs - TIME_LENGTH * count) .. times_of(theirs, own)
  end
  if not own then
    return record
  end
  if own and below(promise, own, 16) then
    promise = sub(own, 1, 16)
  end
  return promise .. sub(record, BALLOT)
end

-- Turns the ages at the end of a record, in milliseconds, into times. Returns the record and the times.
local function with_times(aged)
  local times, first = '', #aged + 1 - TIME_LENGTH * stamps_in(aged)
  for at = first, #aged, TIME_LENGTH do
    times = times .. time_bytes(now_us - 1000 * head_of(aged, at))
  end
  return times == '' and aged or sub(aged, 1, first - 1) .. times, times
end

-- Merges a record whose flag COPIED the daemon has decided on, and whose ages q nodes have confirmed.
local function merged_with_ages(own, aged)
  return own and merged(own, aged, sub(aged, STATE, STATE)) or (with_times(aged))
end

-- Stores such records with one command, if the node has none of them. Returns whether it did. The user may lack the
-- permission for EXISTS.
local function store_new(rows)
  local keys, new = {}, {}
  for i = 1, #rows / 2 do
    keys[i] = RECORDS .. rows[2 * i - 1]
  end
  if #keys == 0 or redis.pcall('EXISTS', unpack(keys)) ~= 0 then
    return false
  end
  for i, key in ipairs(keys) do
    local record, times = with_times(rows[2 * i])
    new[2 * i - 1], new[2 * i] = key, record
    move(key, false, record, times)
  end
  redis.call('MSET', unpack(new))
  wrote = true
  write_index()
  return true
end

-- Whether merges and the end of a join for this incarnation id are too late. A recovery ends as soon as a
-- higher ballot is promised on the member list.
local function is_over(id)
  local recovery = node[NODE_RECOVERY]
  return incarnation ~= id or phase == SERVING or recovery ~= '' and not is_current(recovery)
end

-- merge: adds records of another node, given as keys and records in turn. Also answers WIPING_YET if
-- old data is still being deleted. Then nothing was merged, and the daemon sends it again. If the
-- node's own records are large, it may answer {PARTLY, number of merged rows}. With `compared`, the
-- number of keys that the page stands for, the records have ages and their final flag.
operations[MERGE] = function(id, their_floor, rows, compared)
  if is_over(id) then
    return refused()
  end
  if phase == WIPING then
    wipe()
    return WIPING_YET
  end
  raise_floor(their_floor)
  local answer, count = ACCEPTED, 0
  if not (compared and store_new(rows)) then
    answer, count = rewrite(rows, compared and merged_with_ages or merged)
  end
  node[NODE_MERGED] = node[NODE_MERGED] + (compared and (answer == ACCEPTED and compared or 0) or count)
  store_moved_node()
  return answer
end

-- lacking: answers {LACKING_OF, [key, …]} with those of the full keys that have no record here.
operations[LACKING] = function(keys)
  local lacking = {}
  if #keys > 0 and redis.pcall('EXISTS', unpack(keys)) ~= #keys then
    for _, key in ipairs(keys) do
      -- Records may be large. After an error the record is read again, which is harmless.
      local length = redis.pcall('STRLEN', key)
      lacking[#lacking + 1] = (type(length) ~= 'number' or length == 0) and key or nil
    end
  end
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
