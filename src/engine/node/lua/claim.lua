-- claim: finds the next items of a queue, and prepares them (`docs/internals/design/queues.md#claims`).
--
-- Needs: sub, floor, spent, additions, below, state_of, times_in, is_damaged, removals, append, move, write_index
-- Needs: prepare, range, now_ms, mark_score, mark_owner, text, update_idle
-- Needs: visit_items, review_put_back, put_back_if_early, advance
-- Changes: wrote, operations

-- Prepares the first ready items of a queue under one ballot. Ends after `count` items, or
-- when their records exceed `max_bytes`. Each item is marked for `mark_ms`. Of this daemon's own
-- marks, only those of the last `used_ms` count. If `before` is not '', only items that come before this
-- place in the order are claimed, unless the last ready item has another priority: the daemon may not
-- know of that one. Whether an item may really be leased is decided by quorum, not here. The last arguments are
-- for update_idle: a claim that is full leaves the idle list.
--
-- Answers: {CLAIMED, [priority and order, record, …], floor, milliseconds until the next item is due
-- or -1, 1 if other daemons have marks else 0, 1 if outdated entries have cut the search short else 0, age and length
-- of an overdue lease, place in the idle list}. An item with a higher promise is not prepared, but is in the answer
-- with that promise; otherwise the daemon would take later items first.
operations[CLAIM] = function(queue, count, max_bytes, mark_ms, used_ms, ballot, before, standing, wakes, soon_ms)
  local set = INDEX_OF .. 'q:' .. queue
  local owner = mark_owner(ballot)
  local next_due, is_contended = advance(queue, 2 * count, owner, mark_score(now_ms - used_ms + mark_ms + 1))
  local mark = text(mark_score(now_ms + mark_ms) + owner)
  local rows, size, changed, is_cut_short = {}, 0, {}, 0
  local function is_complete()
    return #rows >= 2 * count or size >= max_bytes
  end
  for _ = 1, SEARCHES_MAX do
    local has_put_back = false
    local members = range('ZRANGEBYSCORE', set, '0', '0', 'LIMIT', 0, 2 * count)
    if before ~= '' and #members > 0 then
      local rank = redis.call('ZCOUNT', set, '-inf', '0') - 1
      if sub(redis.call('ZRANGE', set, rank, rank)[1], 1, PRIORITY_LENGTH) ~= sub(before, 1, PRIORITY_LENGTH) then
        before = ''
      end
    end
    while before ~= '' and #members > 0 and not below(members[#members], before, #before) do
      members[#members] = nil
    end
    local visited = visit_items(queue, members, function(i, raw, key)
      local member = members[i]
      local state = raw and not is_damaged(raw) and state_of(raw)
      -- The index may be outdated, so the record has to confirm that the item may be ready.
      local is_here = state and state >= READY and state <= LEASED and sub(raw, REST, REST + 10) == sub(member, 1, 11)
      if is_here and state > READY and put_back_if_early(queue, member, raw) then
        next_due, has_put_back = 0, true
      elseif is_here then
        local _, promised = prepare(raw, ballot, false)
        if promised then
          changed[#changed + 1], changed[#changed + 2] = key, promised
        end
        append(additions, set, mark, member)
        rows[#rows + 1], rows[#rows + 2] = member, promised or raw
        size = size + #raw
      else
        append(removals, set, member)
        if state then
          move(key, false, raw, times_in(raw))
        end
      end
      return is_complete()
    end, math.max(max_bytes, SPENT_MAX))
    is_cut_short = not is_complete() and (has_put_back or visited < #members) and 1 or 0
    if is_cut_short == 0 or spent >= SPENT_MAX then
      break
    end
    write_index()
  end
  if #changed > 0 then
    redis.call('MSET', unpack(changed))
    wrote = true
  end
  write_index()
  local has_left_items = is_complete() or is_cut_short == 1
  standing, wakes = #rows < 2 * count and standing, has_left_items and wakes or 0
  local place = update_idle(queue, ballot, standing, #rows / 2, wakes, soon_ms)
  if #rows == 0 then
    local is_ready, age, length = review_put_back(queue, set)
    return { CLAIMED, rows, floor, next_due, is_contended, math.max(is_cut_short, is_ready), age, length, place }
  end
  next_due = math.min(next_due < 0 and mark_ms or next_due, mark_ms)
  return { CLAIMED, rows, floor, next_due, is_contended, is_cut_short, 0, 0, place }
end
