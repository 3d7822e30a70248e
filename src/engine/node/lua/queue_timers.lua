-- Moves the items of a queue in its index when their delays, leases and marks end, and back if a clock was wrong
-- (`docs/internals/design/clocks.md#indexes-and-measured-ages`).
--
-- Needs: sub, find, spent, additions, number_in, state_of, times_in, is_damaged
-- Needs: times_now, measured_left, removals, append, due_bytes, timed, score_of, write_index
-- Needs: after_jump, checkpoints, range, column_of, visit_records
-- Needs: now_ms, mark_score, scores_of, text, between, has_late_scores
-- Changes: put_back, has_new_time
-- Offers: score_in, visit_items, review_put_back, put_back_if_early, end_marks, advance

-- The score of a member, or false. The server's ACL may forbid ZSCORE.
function score_in(set, member)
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
function visit_items(queue, members, visit, bytes_max)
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
function review_put_back(queue, set)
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

-- Gives an item the score of its delay or lease again, if that has not ended: it became due while this node's clock
-- was ahead, or while no daemon ran. Returns whether it did.
function put_back_if_early(queue, member, raw)
  local state = raw and not is_damaged(raw) and sub(raw, REST, REST + 10) == sub(member, 1, 11) and state_of(raw)
  -- A time that no jump explains would start again at every look. Only a prepare makes it age.
  local is_timed = (state == DELAYED or state == LEASED) and after_jump(sub(times_in(raw), 1, TIME_LENGTH))
  local score = is_timed and score_measured(raw, state)
  if not score or score % STATE_SIZE < now_ms then
    return false
  end
  put_back, has_new_time = math.max(put_back, state == LEASED and score % STATE_SIZE or 0), true
  rescore(queue, member, 0, score)
  return true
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

-- Makes the first `most` items ready whose delay has ended.
local function end_delays(queue, set, most)
  local timed_set, from, to = TIMED .. queue, scores_of(DELAYED)
  -- The entries by priority may be absent.
  local has_entries = redis.call('ZCARD', timed_set) >= redis.call('ZCOUNT', set, text(from), text(to, true))
  if advance_first(set, timed_set, most) < most or not has_entries then
    local due = between(set, from, from + now_ms, MOVED_MAX)
    for i = 1, #due, 2 do
      append(additions, set, '0', due[i])
      append(removals, timed_set, timed(due[i], due[i + 1]))
    end
  end
end

-- Makes items ready whose lease has ended by its measured age, too. Among the ready items, a running job would be
-- hidden from lists and purges. Returns whether it has looked at all leases that are due.
local function end_leases(queue, set)
  local from = scores_of(LEASED)
  local members = column_of(between(set, from, from + now_ms, MOVED_MAX), 2)
  local visited = visit_items(queue, members, function(i, raw)
    if not put_back_if_early(queue, members[i], raw) then
      append(additions, set, '0', members[i])
      -- If that was its last attempt, the item is dead.
      local name = queue .. SEPARATOR .. sub(members[i], 12)
      append(additions, REMINDERS_KEY, text(now_ms), '0' .. SEPARATOR .. name .. SEPARATOR)
    end
  end)
  write_index()
  return visited == #members and visited < MOVED_MAX
end

-- Makes items ready whose mark has ended. Unless `kept` is false, the marks of the daemon `owner` end too, except on
-- the items whose places are in that string.
--
-- Returns the milliseconds until the next mark ends, or -1; whether other daemons have marks, as 1 or 0; and, for
-- `kept`, the places of the items that are still marked.
function end_marks(set, owner, kept)
  local over, ends_in, is_contended, places = mark_score(now_ms), -1, 0, {}
  local function is_over(score)
    return score < over or score > over + MARK_MAX * TOKENS_PER_MS
  end
  -- With many daemons, a look at all marks would cost more than the rest of the claim.
  local marks = between(set, -2 ^ 53, 0, kept and MOVED_MAX or FEW)
  if not kept and #marks == 2 * FEW and is_over(tonumber(marks[2])) then
    marks = between(set, -2 ^ 53, 0, MOVED_MAX)
  end
  for i = 1, #marks, 2 do
    local score, place = tonumber(marks[i + 1]), sub(marks[i], 1, 11)
    local is_own = score % TOKENS_PER_MS == owner
    if is_over(score) or is_own and kept and not find(kept, place, 1, true) then
      append(additions, set, '0', marks[i])
    else
      is_contended = is_own and is_contended or 1
      ends_in = ends_in < 0 and math.floor((score - over) / TOKENS_PER_MS) or ends_in
      places[#places + 1] = place
    end
  end
  return ends_in, is_contended, kept and table.concat(places) or ''
end

-- Makes items ready whose delay or lease has ended. Of delayed items, only the first `most` by priority: the others
-- stay where they are, and count as ready. Returns the milliseconds until the next item is due, at most `next_due`.
-- For both, -1 means never.
function advance(queue, most, next_due)
  local set = INDEX_OF .. 'q:' .. queue
  next_due = rescore_some(queue, set) and 0 or next_due
  for state = DELAYED, LEASED do
    local from, to = scores_of(state)
    local first = between(set, from, to, 1)[2]
    if first and first - from < now_ms then
      if state == DELAYED then
        end_delays(queue, set, most)
      elseif not end_leases(queue, set) then
        next_due = 0
      end
      first = between(set, from + now_ms, to, 1)[2]
    end
    if first then
      next_due = math.min(next_due < 0 and math.huge or next_due, first - from - now_ms)
    end
  end
  write_index()
  return next_due
end
