-- The state that all other operations share, and the operations on registers that come late in a batch. Each of
-- them reads and writes for itself. The files after this one define them, and run.lua runs them.
--
-- Needs: sub, pack, unpack_all, raw_node, shut, vid_in, spent, below, is_damaged, write_index, on_register
-- Needs: announce, wake, try_write, load
-- Changes: cluster_id, incarnation, phase, own_list, floor, wrote
-- Offers: operations, node, try_nothing, store_node, raise_floor, is_current, refused, on_late_register

-- By their codes. The arguments follow the code.
operations = {}
node = unpack_all(raw_node)

-- A write without effect, because the node record exists. It shows whether the server takes writes, and
-- whether memory is left. Returns nil, or the message of an error.
function try_nothing()
  return try_write(function()
    redis.call('SET', NODE_KEY, '', 'NX')
  end)
end

-- Stores the node record. Incarnation id and phase apply to the following operations.
function store_node()
  redis.call('SET', NODE_KEY, pack(node))
  incarnation, phase, cluster_id = node[NODE_INCARNATION], node[NODE_PHASE], node[NODE_ID]
end

function raise_floor(promise)
  if below(floor, promise, 16) then
    floor = promise
    redis.call('SET', FLOOR_KEY, floor)
  end
end

-- Whether the ballot of a recovery is still the node's promise on the member list.
function is_current(recovery)
  local list = load(MEMBERS)
  return list and sub(list, 1, 16) == recovery
end

-- The promise on the member list, for an operation that it forbids.
function refused()
  local list = load(MEMBERS)
  return { CONFLICT, list and not is_damaged(list) and sub(list, 1, 16) or ZERO }
end

-- Operations on registers that come late in the batch: on the member list, and on a register that
-- the batch has changed before. The member list is not gated, because daemons need it to find the
-- right one. But a node that belongs to a cluster refuses the list of another one.
function on_late_register(code, key, argument, daemons)
  if key ~= MEMBERS and shut then
    return shut
  end
  if key == MEMBERS and code >= ACCEPT and cluster_id ~= '' and cluster_id ~= sub(argument, REST + 16, REST + 31) then
    return { FAILED, 'this node belongs to the cluster ' .. cluster_id }
  end
  local length = spent >= SPENT_MAX and redis.pcall('STRLEN', RECORDS .. key)
  if type(length) == 'number' and length > LARGE then
    return POSTPONED
  end
  local own_floor, raw = floor, load(key)
  -- The user may lack the permission for STRLEN.
  if length and raw and code < ACCEPT and #raw > LARGE then
    return POSTPONED
  end
  if key == MEMBERS then
    -- The list is never deleted, so the floor does not apply to it.
    floor = ZERO
  end
  local answer, record = on_register(code, RECORDS .. key, raw, argument)
  floor = own_floor
  if record then
    redis.call('SET', RECORDS .. key, record)
    wrote = true
    write_index()
    if code >= ACCEPT + ANNOUNCED then
      announce(RECORDS .. key, record)
    end
    wake(RECORDS .. key, daemons)
  end
  if key == MEMBERS then
    own_list = vid_in(record or raw)
  end
  return answer
end
