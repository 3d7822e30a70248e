-- The index: sorted sets with the names of locks, keys and queues, and one set for each queue with
-- its items. It is a hint: daemons read the records by quorum before they rely on it. Changes are
-- collected, and written after the records.
--
-- Needs: byte, sub, find, pack, head_of, now_us, notes_garbage, score_at, wait_of, second_after, number_in, state_of
-- Changes: additions, dues
-- Offers: removals, append, due_bytes, timed, score_of, age_of, second_in, add_due, move, write_index
-- Offers: drop_index_changes

-- All locks, keys and queues that have a value are in the index until garbage collection removes them,
-- so a lock that is used again and again causes no writes there. Only the listed ones mean something.

-- Delayed items are in a second set, too, so that those that are due are found by priority, however
-- many there are. A member begins with the priority, then the time when the item is due, and the rest is
-- as in the queue's set. Its entries may be absent, so it is a hint even for the
-- index. The same holds for the set of blocked items, which are scored by the time of their puts.

function due_bytes(ms)
  return sub(pack(ms + 2 ^ 52), -DUE_LENGTH)
end

-- The member in that set for a member of the queue's set and its score.
function timed(member, score)
  return sub(member, 1, PRIORITY_LENGTH) .. due_bytes(score - STATE_SIZE) .. sub(member, PRIORITY_LENGTH + 1)
end

-- By set: members to remove.
removals = {}
additions, dues = additions or {}, dues or { 'LT' }

function append(sets, set, one, two)
  local members = sets[set]
  if not members then
    members = {}
    sets[set] = members
  end
  members[#members + 1] = one
  members[#members + 1] = two
end

function score_of(record, times)
  local since = #times < TIME_LENGTH and 0 or head_of(times, 1)
  return score_at(state_of(record), number_in(sub(record, REST + 11, REST + 15)), since)
end

-- Notes the new position of an item. `was` and `record` are false if there was or is no record.
local function move_item(key, was, record, times)
  local separator = find(key, SEPARATOR, NAME_AT, true)
  local queue, id = sub(key, NAME_AT, separator - 1), sub(key, separator + 1)
  local set = INDEX_OF .. 'q:' .. queue
  local before = was and state_of(was) > 0 and sub(was, REST, REST + 10)
  local order = record and state_of(record) > 0 and sub(record, REST, REST + 10)
  if before and before ~= order then
    append(removals, set, before .. id)
  end
  if before and state_of(was) == DELAYED then
    local stamps = byte(was, STAMPS) * 256 + byte(was, STAMPS + 1)
    local score = score_of(was, sub(was, #was + 1 - TIME_LENGTH * stamps))
    append(removals, TIMED .. queue, timed(before .. id, score))
  end
  if before and state_of(was) == BLOCKED then
    append(removals, BY_AGE .. queue, before .. id)
  end
  if order then
    local score = score_of(record, times)
    append(additions, set, score, order .. id)
    if state_of(record) == BLOCKED then
      append(additions, BY_AGE .. queue, string.format('%.0f', number_in(sub(order, PRIORITY_LENGTH + 1))), order .. id)
    end
    if state_of(record) == DELAYED then
      append(additions, TIMED .. queue, '0', timed(order .. id, score))
    end
  end
end

-- The seconds since the first of these times.
function age_of(times)
  return #times < TIME_LENGTH and 0 or math.max(now_us - head_of(times, 1), 0) / 1000000
end

local seconds = {}

-- The score in the due index of a moment that is `wait` seconds ahead.
function second_in(wait)
  local second = second_after(now_us, wait)
  seconds[second] = seconds[second] or string.format('%.0f', second)
  return seconds[second]
end

function add_due(key, wait)
  dues[#dues + 1], dues[#dues + 2] = second_in(wait), key
end

-- Notes the new position of any register, also in the due index.
function move(key, was, record, times)
  local kind = sub(key, KIND_AT, KIND_AT)
  local wait, _, is_exact
  if record and kind ~= 'm' then
    wait, _, is_exact = wait_of(kind, record, notes_garbage)
  end
  if is_exact then
    append(additions, DUE_KEY, second_in(wait - age_of(times)), sub(key, KIND_AT))
  elseif wait then
    add_due(sub(key, KIND_AT), wait - age_of(times))
  elseif not record then
    append(removals, DUE_KEY, sub(key, KIND_AT))
  end
  if kind == 'q' then
    return move_item(key, was, record, times)
  end
  local was_there, is_there = was and state_of(was) > 0, record and state_of(record) > 0
  if is_there and not was_there then
    append(additions, INDEX_OF .. kind, '0', sub(key, NAME_AT))
  elseif was_there and not is_there then
    append(removals, INDEX_OF .. kind, sub(key, NAME_AT))
  end
end

function drop_index_changes()
  removals, additions, dues = {}, {}, { 'LT' }
end

function write_index()
  for set, members in pairs(removals) do
    redis.call('ZREM', set, unpack(members))
  end
  for set, members in pairs(additions) do
    redis.call('ZADD', set, unpack(members))
  end
  if #dues > 1 then
    redis.call('ZADD', DUE_KEY, unpack(dues))
  end
  drop_index_changes()
end
