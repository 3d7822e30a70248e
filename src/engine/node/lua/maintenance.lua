-- list, page, ballots, check_index, forget and discard: how daemons look at many registers, and remove those
-- without content.
--
-- Needs: byte, sub, find, seen_line, shut, floor, forget_incarnation
-- Needs: below, state_of, guard_of, stamps_in, times_in, is_damaged, record_now, measured_left, is_guarded
-- Needs: move, write_index, load, range, column_of, visit_records, node, raise_floor
-- Changes: incarnation, own_list, wrote, operations
-- Offers: listed_of

-- The varint at a position, and the position after it. A damaged one must not fail the batch.
local function varint_at(record, at)
  local number = 0
  for shift = 0, 21, 7 do
    local next_byte = byte(record, at) or 0
    number, at = number + next_byte % 128 * 2 ^ shift, at + 1
    if next_byte < 128 then
      break
    end
  end
  return number, at
end

-- Whether the record of a key is known to have only its history: request ids, fences or tickets. Otherwise its message
-- begins with field 1, the data (kv/stored.rs), and so with a byte below 16.
local function is_deleted_key(record)
  if is_damaged(record) then
    return false
  end
  local stamps, names_at = stamps_in(record)
  local history_length, history_at = varint_at(record, names_at + NAME_LENGTH * stamps)
  local value_at = history_at + history_length
  local length, message_at = varint_at(record, value_at + 1)
  return byte(record, value_at) == VALUE_VERSION and length > 0 and (byte(record, message_at) or 0) >= 16
end

-- Returns those of the names that are listed, without deleted keys, and how many names were examined. If records are
-- large, these are only the first ones, because records are read as a whole.
function listed_of(kind, names)
  local listed = {}
  return listed, visit_records(names, RECORDS .. kind .. ':', function(i, record)
    if record and #record >= STATE and state_of(record) == LISTED and not (kind == 'k' and is_deleted_key(record)) then
      listed[#listed + 1] = names[i]
    end
  end)
end

-- list: returns names from an index in byte order, with bounds as in ZRANGEBYLEX. The names are hints;
-- the daemon reads each one by quorum.
--
-- Answers: {LIST_OF, [name, …], last name that was examined if there may be more after it, otherwise
-- ''}. Up to `limit` names are examined; some may not be listed.
operations[LIST] = function(kind, min, max, limit)
  limit = math.min(limit, EXAMINED_MAX)
  local names = range('ZRANGEBYLEX', INDEX_OF .. kind, min, max, 'LIMIT', 0, limit)
  local listed, examined = listed_of(kind, names)
  local has_more = examined < #names or #names == limit
  return { LIST_OF, listed, has_more and names[examined] or '' }
end

-- page: returns some of this node's records, in no particular order. Without keys, it continues from
-- the cursor ('0' at the start, and in the answer at the end); each record that exists all the time
-- is returned at least once. With full keys, it returns those. Once the values exceed `max_bytes`,
-- further records come without value, to be requested by key; the first always has its value. A
-- recovery passes its ballot, which opens the gate if this node has promised it on the member list.
--
-- Answers: {PAGE_OF, cursor, floor, [full key, …], [record or false for the first keys, …]}.
operations[PAGE] = function(_, cursor, count, max_bytes, with_values, keys)
  if #keys == 0 then
    cursor, keys = unpack(redis.call('SCAN', cursor, 'MATCH', RECORDS .. '*', 'COUNT', count))
  end
  local records = {}
  if with_values == 1 then
    visit_records(keys, nil, function(i, record)
      records[i] = record
      local high, low = byte(record or '', STAMPS, STAMPS + 1)
      if low and high + low > 0 and not is_damaged(record) then
        records[i] = record_now(record)
      end
    end, max_bytes)
  end
  return { PAGE_OF, cursor, floor, keys, records }
end

-- The bytes of records after which ballots ends. Comparisons run all the time, so they get less.
local COMPARED_MAX = SPENT_MAX / 4

-- Whether a record has the id of a done item that must be remembered, by the daemon's measure.
local function is_remembered(record)
  local guard = guard_of(record)
  return seen_line and state_of(record) == DONE and guard > 0 and stamps_in(record) > 0
    and (measured_left(times_in(record), guard) or 0) >= 0
end

-- Whether the guard of a record has not expired, by this node's clock or by the daemon's measure.
local function is_kept(record)
  return is_guarded(record) or is_remembered(record)
end

-- ballots: returns the state of records without their values: the first bytes of each, and whether
-- it is guarded now. The answer may cover only the first keys.
--
-- Answers: {BALLOTS_OF, [false or record's beginning, 0 or 1, …]}.
operations[BALLOTS] = function(keys)
  local rows = {}
  visit_records(keys, RECORDS, function(_, raw)
    local record = not is_damaged(raw) and raw
    rows[#rows + 1] = record and sub(record, 1, REST - 1)
    rows[#rows + 1] = record and is_kept(record) and 1 or 0
  end, COMPARED_MAX)
  return { BALLOTS_OF, rows }
end

-- check_index: answers {DAMAGED, why} if the record of an item has an order that its queue's index does not have, and
-- otherwise ACCEPTED.
operations[CHECK_INDEX] = function(key)
  local record = load(key)
  if is_damaged(record) then
    return { DAMAGED, 'its header is invalid' }
  end
  local separator = record and sub(key, 1, 1) == 'q' and state_of(record) > 0 and find(key, SEPARATOR, 1, true)
  local member = separator and sub(record, REST, REST + 10) .. sub(key, separator + 1)
  local is_elsewhere = member and not redis.call('ZRANK', INDEX_OF .. sub(key, 1, separator - 1), member)
  return is_elsewhere and { DAMAGED, 'the index has it at another place' } or ACCEPTED
end

-- forget: deletes records without content (`docs/internals/protocol.md#garbage-collection`), given as key,
-- ballot and promised token in turn. A record is deleted only if it still has this ballot and no promise
-- above the token; otherwise a daemon is about to write it. A done item stays until its retention has passed on
-- this node. The floor rises to the highest deleted promise. If records are large, the last ones stay, and come again.
--
-- Answers: {FORGOTTEN, number of deleted records}.
operations[FORGET] = function(rows)
  local gone, is_gone, highest = {}, {}, floor
  visit_records(column_of(rows, 3), RECORDS, function(i, record, full_key)
    local key, ballot, token = rows[3 * i - 2], rows[3 * i - 1], rows[3 * i]
    local is_same = record and not is_damaged(record) and sub(record, BALLOT, VERSION - 1) == ballot
    if is_same and key ~= MEMBERS and not below(token, record, 8) and not is_gone[key] and not is_kept(record) then
      highest = below(highest, record, 16) and sub(record, 1, 16) or highest
      gone[#gone + 1], is_gone[key] = full_key, true
      move(full_key, record, false)
    end
  end)
  if #gone > 0 then
    raise_floor(highest)
    wrote = true
    redis.call('UNLINK', unpack(gone))
    write_index()
  end
  return { FORGOTTEN, #gone }
end

-- discard: deletes a damaged record, if the node has the incarnation id `id`
-- (`docs/internals/design/data-loss.md#damaged-records`). With the member list, the incarnation id goes, too.
--
-- Answers: ACCEPTED, also if there was nothing to delete.
operations[DISCARD] = function(key, id)
  if key ~= MEMBERS and shut then
    return shut
  end
  if id == incarnation and key == MEMBERS then
    forget_incarnation(node)
    incarnation, own_list = '', ''
    redis.call('UNLINK', RECORDS .. key)
  elseif id == incarnation and is_damaged(load(key)) then
    redis.call('UNLINK', RECORDS .. key)
  end
  return ACCEPTED
end
