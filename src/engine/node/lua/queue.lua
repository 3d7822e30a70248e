-- claim, census and first_blocked: operations on a whole queue (`docs/internals/design/queues.md#claims`).
--
-- Needs: sub, floor, spent, additions, number_in, below, state_of, times_in, is_damaged
-- Needs: times_now, measured_left, removals, append, due_bytes, timed, score_of, move, write_index, prepare
-- Needs: after_jump, checkpoints, load, range, column_of, visit_records
-- Needs: now_ms, mark_score, mark_owner, scores_of, text, between, has_late_scores, update_idle
-- Changes: put_back, has_new_time, wrote, operations

-- Number of requests that search for due items: one for each priority, and some for outdated entries.
local SEARCHES_MAX = 32

-- The score of a member, or false. Access rules that were written for earlier versions may lack ZSCORE.
local function score_in(set, member)
  local rank = redis.call('ZRANK', set, member)
  return rank and tonumber(redis.call('ZRANGE', set, rank, rank, 'WITHSCORES')[2])
end

-- Makes up to `most` delayed items ready that are due, the first by priority. Returns their number.
local function advance_first(set, timed_set, most)
  local count, from = 0, '-'
  for _ = 1, SEARCHES_MAX do
    local first = range('ZRANGEBYLEX', timed_set, from, '+', 'LIMIT', 0, 1)[1]
    if not first or count >= most then
      break
    end
    local priority = sub(first, 1, PRIORITY_LENGTH)
    local due = range(
      'ZRANGEBYLEX', timed_set, '[' .. priority, '(' .. priority .. due_bytes(now_ms), 'LIMIT', 0, most - count
    )
    local before = count
    for _, entry in ipairs(due) do
      local member = priority .. sub(entry, PRIORITY_LENGTH + DUE_LENGTH + 1)
      local score = score_in(set, member) or 0
      if score >= STATE_SIZE and score < STATE_SIZE + now_ms then
        append(additions, set, '0', member)
        count = count + 1
      end
      append(removals, timed_set, entry)
    end
    write_index()
    if count - before == #due then
      from = '(' .. priority .. string.rep('\255', DUE_LENGTH)
    end
  end
  return count
end

-- Like visit_records, for members of a queue's set.
local function visit_items(queue, members, visit, bytes_max)
  local ids = {}
  for i, member in ipairs(members) do
    ids[i] = sub(member, 12)
  end
  return visit_records(ids, RECORDS .. 'q:' .. queue .. SEPARATOR, visit, bytes_max)
end

-- The score of an item by its record, as if this node's clock had not jumped.
local function score_now(record)
  return tonumber(score_of(record, times_now(times_in(record))))
end

-- The same, or a later one if the daemon's checkpoints show that a lease lasts longer.
local function score_measured(record, state)
  local score = score_now(record)
  local left = state == LEASED and measured_left(times_in(record), number_in(sub(record, REST + 11, REST + 15)))
  -- Daemons round ages down to milliseconds.
  return left and left > -1 and math.max(score, scores_of(LEASED) + now_ms + math.ceil(left) + 1) or score
end

-- Looks at the first leases that claims have put back, by this daemon's measure: those daemons may have known less, or
-- have died. `put_back` is the latest time that such leases got, in any queue.
--
-- Returns 1 if an item is ready now, else 0. Then the age and the length of the lease with most left to measure, in
-- milliseconds, or 0 and 0.
local function review_put_back(queue, set)
  local from, is_ready, age, length = scores_of(LEASED), 0, 0, 0
  local current = from + now_ms
  local latest, leased = current, put_back >= now_ms and between(set, current, from + put_back + 1, CHUNK) or {}
  visit_items(queue, column_of(leased, 2), function(i, record)
    if not record or is_damaged(record) or state_of(record) ~= LEASED or score_now(record) >= current then
      return
    end
    local score = score_measured(record, LEASED)
    if score > latest then
      latest, length = score, number_in(sub(record, REST + 11, REST + 15))
      age = current - score_now(record) + length
    elseif score < current and checkpoints then
      append(additions, set, '0', leased[2 * i - 1])
      is_ready = 1
    end
  end)
  write_index()
  return is_ready, age, length
end

-- Gives a delayed or leased item another score.
local function rescore(queue, member, old, new)
  append(additions, INDEX_OF .. 'q:' .. queue, text(new), member)
  if old >= STATE_SIZE and old < 2 * STATE_SIZE then
    append(removals, TIMED .. queue, timed(member, old))
  end
  if new < 2 * STATE_SIZE then
    append(additions, TIMED .. queue, '0', timed(member, new))
  end
end

-- After this node's clock went back, delays and leases end too late by their scores. Corrects some of
-- these, and notes the score up to which it has come, and how many items with that score were right.
-- Returns whether some are left.
local function rescore_some(queue, set)
  if not has_late_scores() then
    return false
  end
  local last = select(2, scores_of(LEASED))
  local done = score_in(RESCORED_KEY, queue) or STATE_SIZE + now_ms
  local right = score_in(RESCORED_KEY, queue .. SEPARATOR) or 0
  local rows, spent_max = between(set, done, last, CHUNK * 8), spent + SPENT_MAX
  for i = 1, #rows, 2 do
    local score = tonumber(rows[i + 1])
    if score >= done and spent < spent_max then
      right = score == done and right or 0
      local members = range('ZRANGEBYSCORE', set, text(score), text(score), 'LIMIT', right, MOVED_MAX)
      local visited = visit_items(queue, members, function(j, record)
        local new = record and not is_damaged(record) and score_now(record)
        if new and new < score and new >= score - score % STATE_SIZE then
          rescore(queue, members[j], score, new)
        else
          right = right + 1
        end
      end)
      write_index()
      done = score
      if visited == #members and visited < MOVED_MAX then
        done, right = score + 1, 0
      end
    end
  end
  if #rows > 0 then
    redis.call('ZADD', RESCORED_KEY, text(done), queue, right, queue .. SEPARATOR)
  elseif #between(set, STATE_SIZE, last, 1) == 0 then
    redis.call('ZREM', RESCORED_KEY, queue, queue .. SEPARATOR)
  end
  return #rows > 0
end

-- Makes items ready whose delay, lease or mark has ended. Of delayed items, only the first `most` by
-- priority: the others stay where they are, and count as ready. The marks of the daemon `owner` with
-- scores below `used_from` end, too: it has already leased the items that it wanted. Returns the
-- milliseconds until the next item is due, or -1, and whether other daemons have marks, as 1 or 0.
local function advance(queue, most, owner, used_from)
  local set, timed_set = INDEX_OF .. 'q:' .. queue, TIMED .. queue
  local over, next_due, is_contended = mark_score(now_ms), rescore_some(queue, set) and 0 or -1, 0
  local marks = between(set, -2 ^ 53, 0, MOVED_MAX)
  for i = 1, #marks, 2 do
    local score = tonumber(marks[i + 1])
    local is_own = score % TOKENS_PER_MS == owner
    if score < over or score > over + MARK_MAX * TOKENS_PER_MS or is_own and score < used_from then
      append(additions, set, '0', marks[i])
    else
      is_contended = is_own and is_contended or 1
      next_due = next_due < 0 and math.floor((score - over) / TOKENS_PER_MS) or next_due
    end
  end
  for state = DELAYED, LEASED do
    local from, to = scores_of(state)
    local first = between(set, from, to, 1)[2]
    if first and first - from < now_ms then
      local is_delayed = state == DELAYED
      -- Earlier versions and their data have no entries by priority.
      local has_entries = is_delayed
        and redis.call('ZCARD', timed_set) >= redis.call('ZCOUNT', set, text(from), text(to, true))
      if not is_delayed or advance_first(set, timed_set, most) < most or not has_entries then
        local due = between(set, from, from + now_ms, MOVED_MAX)
        for i = 1, #due, 2 do
          append(additions, set, '0', due[i])
          if is_delayed then
            append(removals, timed_set, timed(due[i], due[i + 1]))
          else
            -- If that was its last attempt, the item is dead.
            local name = queue .. SEPARATOR .. sub(due[i], 12)
            append(additions, REMINDERS_KEY, text(now_ms), '0' .. SEPARATOR .. name .. SEPARATOR)
          end
        end
      end
      first = between(set, from + now_ms, to, 1)[2]
    end
    if first then
      next_due = math.min(next_due < 0 and math.huge or next_due, first - from - now_ms)
    end
  end
  write_index()
  return next_due, is_contended
end

-- claim: prepares the first ready items of a queue under one ballot. Ends after `count` items, or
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
      -- A time that no jump explains would start again at every look. Only a prepare makes it age.
      local is_timed = is_here and state > READY and after_jump(sub(times_in(raw), 1, TIME_LENGTH))
      local score = is_timed and score_measured(raw, state)
      if score and score % STATE_SIZE >= now_ms then
        -- It became ready while this node's clock was ahead, or while no daemon ran.
        put_back, has_new_time = math.max(put_back, state == LEASED and score % STATE_SIZE or 0), true
        rescore(queue, member, 0, score)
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

local DUE_ERROR_MS = 1000

-- Returns up to `limit` members in one state in their order, after the member `after` ('' for the
-- start). Done items are KEPT while their ids are remembered, and DONE afterwards. If `after` has left
-- the state or is due later, the list continues where it would be if it were due at `due_ms`.
-- For delayed, leased and blocked members, also returns when each is due.
local function members_after(set, state, limit, after, due_ms)
  local low, high = scores_of(state == KEPT and DONE or state)
  local from, to = low, high
  if state == DELAYED then
    from = from + now_ms
  elseif state == KEPT then
    from = from + now_ms + 1
  elseif state == DONE then
    to = from + now_ms + 1
  elseif state < READY then
    -- The marked items.
    from = -2 ^ 53
  end
  local last = redis.call('ZCOUNT', set, '-inf', text(to, true)) - 1
  local first = redis.call('ZCOUNT', set, '-inf', text(from, true))
  if after ~= '' then
    local score = score_in(set, after)
    -- The time may come from another node, or from a daemon's estimate. A lower score is no move: all scores fall
    -- when the clock goes back.
    local has_moved = score and due_ms > 0 and score - low - due_ms >= DUE_ERROR_MS
    if score and score >= math.min(from, low) and score < high and not has_moved then
      first = redis.call('ZRANK', set, after) + 1
    else
      -- No id has this byte, so the probe comes right after the member.
      local probe = after .. '\0'
      redis.call('ZADD', set, text(low + due_ms), probe)
      first = redis.call('ZRANK', set, probe)
      redis.call('ZREM', set, probe)
    end
  end
  last = math.min(last, first + limit - 1)
  if last < first then
    return {}, {}
  elseif state ~= DELAYED and state ~= LEASED and state ~= BLOCKED then
    return range('ZRANGE', set, first, last), {}
  end
  local rows, dues = range('ZRANGE', set, first, last, 'WITHSCORES'), {}
  for i = 1, #rows / 2 do
    dues[i] = rows[2 * i] - low
  end
  return column_of(rows, 2), dues
end

-- The blocked member that was put first, or ''. Removes entries that daemons of earlier versions have left
-- behind. Their blocked items have no entries, so then any of them has to do.
local function oldest_blocked(queue, set)
  local from, to = scores_of(BLOCKED)
  for _ = 1, SEARCHES_MAX do
    local member = redis.call('ZRANGE', BY_AGE .. queue, 0, 0)[1]
    if not member then
      break
    end
    local score = score_in(set, member)
    if score and score >= from and score < to then
      return member
    end
    redis.call('ZREM', BY_AGE .. queue, member)
  end
  return between(set, from, to, 1)[1] or ''
end

-- census: counts the items of a queue by this node's index, and lists some members in one state.
--
-- Answers: {CENSUS_OF, ready, delayed, leased, dead, done, done items that are remembered for more
-- than `kept_ms`, [member, …], blocked, oldest blocked member or '', reminders that are due, for a list of ready
-- items: those that are due but not among them yet, [due time of a member, …]}.
operations[CENSUS] = function(queue, state, limit, after, due_ms, kept_ms)
  local set = INDEX_OF .. 'q:' .. queue
  advance(queue, state == READY and math.max(limit, 1) or 1)
  local function count(from, to)
    return redis.call('ZCOUNT', set, text(from), text(to, true))
  end
  local done_from, done_to = scores_of(DONE)
  local overdue = state == READY and limit > 0
    and count(STATE_SIZE, STATE_SIZE + now_ms) + count(scores_of(LEASED), scores_of(LEASED) + now_ms) or 0
  local members, dues = members_after(set, state, limit, after, due_ms)
  return {
    CENSUS_OF, count(-2 ^ 53, STATE_SIZE + now_ms), count(STATE_SIZE + now_ms, 2 * STATE_SIZE),
    count(scores_of(LEASED)), count(scores_of(DEAD)),
    count(done_from + now_ms + 1, done_to), count(done_from + now_ms + kept_ms + 1, done_to),
    members, count(scores_of(BLOCKED)), oldest_blocked(queue, set),
    redis.call('ZCOUNT', REMINDERS_KEY, '-inf', text(now_ms)), overdue, dues,
  }
end

-- first_blocked: finds the first blocked item with this digest of a group.
--
-- Answers: {FIRST_OF, member or '', its record or ''}.
operations[FIRST_BLOCKED] = function(queue, digest, with_record)
  local score = text(scores_of(BLOCKED) + digest)
  local member = range('ZRANGEBYSCORE', INDEX_OF .. 'q:' .. queue, score, score, 'LIMIT', 0, 1)[1]
  local raw = member and with_record == 1 and load('q:' .. queue .. SEPARATOR .. sub(member, 12))
  return { FIRST_OF, member or '', raw and #raw <= LARGE and raw or '' }
end
