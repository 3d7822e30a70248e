-- claim: suggests the next items of a queue (`docs/internals/design/queues.md#claims`).
--
-- Needs: sub, head_of, spent, below, state_of, times_in, is_damaged, removals, append, move, write_index
-- Needs: range, now_ms, mark_score, mark_owner, text, update_idle, write_unsaved
-- Needs: visit_items, review_put_back, put_back_if_early, advance, end_marks
-- Changes: operations

-- The first ready members. If `before` is not '', only those that come before this place in the order, unless the last
-- ready item has another priority: the daemon may not know of that one.
local function first_ready(set, count, before)
  local members = range('ZRANGEBYSCORE', set, '0', '0', 'LIMIT', 0, count)
  if before ~= '' and #members > 0 then
    local rank = redis.call('ZCOUNT', set, '-inf', '0') - 1
    local last = redis.call('ZRANGE', set, rank, rank)[1]
    local is_bound = sub(last, 1, PRIORITY_LENGTH) == sub(before, 1, PRIORITY_LENGTH)
    while is_bound and #members > 0 and not below(members[#members], before, #before) do
      members[#members] = nil
    end
  end
  return members
end

-- Marks the first ready items of a queue for `mark_ms`. Ends after `count` items, or when their records exceed
-- `max_bytes`. Whether an item may be leased is decided by quorum, not here. `kept` is for end_marks, `before` for
-- first_ready, and the last arguments for update_idle: a claim that is full leaves the idle list.
--
-- Answers: {CLAIMED, [member, length of its record, …], their highest promised token, the places of marked items,
-- milliseconds until the next item is due or -1, 1 if other daemons have marks else 0, 1 if the search was cut short
-- else 0, age and length of an overdue lease, place in the idle list}.
operations[CLAIM] = function(queue, count, max_bytes, mark_ms, kept, caller, before, standing, wakes, soon_ms)
  local set, owner = INDEX_OF .. 'q:' .. queue, mark_owner(caller)
  local mark_ends_in, is_contended, marked = end_marks(set, owner, kept)
  local next_due = advance(queue, 2 * count, mark_ends_in)
  local mark = text(mark_score(now_ms + mark_ms) + owner)
  local rows, size, promised, has_more = {}, 0, 0, false
  local function is_complete()
    return #rows >= 2 * count or size >= max_bytes
  end
  for _ = 1, SEARCHES_MAX do
    local has_put_back, members, marks = false, first_ready(set, count, before), {}
    local visited = visit_items(queue, members, function(i, raw, key)
      local member = members[i]
      local state = raw and not is_damaged(raw) and state_of(raw)
      -- The index may be outdated, so the record has to confirm that the item may be ready.
      local is_here = state and state >= READY and state <= LEASED and sub(raw, REST, REST + 10) == sub(member, 1, 11)
      if is_here and state > READY and put_back_if_early(queue, member, raw) then
        next_due, has_put_back = 0, true
      elseif is_here then
        marks[#marks + 1], marks[#marks + 2] = mark, member
        rows[#rows + 1], rows[#rows + 2] = member, #raw
        size, promised = size + #raw, math.max(promised, head_of(raw, 1))
      else
        append(removals, set, member)
        if state then
          move(key, false, raw, times_in(raw))
        end
      end
      return is_complete()
    end, math.max(max_bytes, SPENT_MAX))
    write_index()
    -- Without a sync, which a claim would otherwise wait for. Repairs of the index are saved.
    if #marks > 0 then
      write_unsaved('ZADD', set, unpack(marks))
    end
    has_more = has_put_back or visited < #members or #members == count
    if is_complete() or not has_more or spent >= SPENT_MAX then
      break
    end
  end
  local is_full = #rows >= 2 * count
  local is_cut_short, age, length = has_more and not is_full and 1 or 0, 0, 0
  local place = update_idle(queue, caller, not is_full and standing, #rows / 2, has_more and wakes or 0, soon_ms)
  if #rows > 0 then
    next_due = math.min(next_due < 0 and mark_ms or next_due, mark_ms)
  else
    local is_ready
    is_ready, age, length = review_put_back(queue, set)
    is_cut_short = math.max(is_cut_short, is_ready)
  end
  return { CLAIMED, rows, promised, marked, next_due, is_contended, is_cut_short, age, length, place }
end
