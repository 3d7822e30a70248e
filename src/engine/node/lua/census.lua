-- census and first_blocked: count and list the items of a queue.
--
-- Needs: sub, write_index, load, range, column_of, now_ms, scores_of, text, between
-- Needs: has_late_scores, score_in, visit_items, put_back_if_early, end_marks, advance
-- Changes: operations

local DUE_ERROR_MS = 1000

-- Returns up to `limit` members in one state in their order, after the member `after` ('' for the
-- start). Done items are KEPT while their ids are remembered, and DONE afterwards. If `after` has left
-- the state or is due later, the list continues where it would be if it were due at `due_ms`.
-- For delayed, leased and blocked members, also returns when each is due. With `from_back`, returns the last
-- members instead, up to and including `after`.
local function members_after(set, state, limit, after, due_ms, from_back)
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
    local following
    if score and score >= math.min(from, low) and score < high and not has_moved then
      following = redis.call('ZRANK', set, after) + 1
    else
      -- No id has this byte, so the probe comes right after the member.
      local probe = after .. '\0'
      redis.call('ZADD', set, text(low + due_ms), probe)
      following = redis.call('ZRANK', set, probe)
      redis.call('ZREM', set, probe)
    end
    if from_back then
      last = following - 1
    else
      first = following
    end
  end
  if from_back then
    first = math.max(first, last - limit + 1)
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

-- A delayed item is at the front if it is due within this time.
local FRONT_WITHIN_MS = 10000

-- Returns up to `limit` members each of the leased, nearly due, marked and ready items; a zero for each before the
-- ready ones; and 1 if any of those is missing, or else 0.
local function front_of(set, limit)
  local members, zeros, missing = {}, {}, 0
  local due_until = STATE_SIZE + now_ms + FRONT_WITHIN_MS
  for _, span in ipairs({ { scores_of(LEASED) }, { STATE_SIZE, due_until }, { -2 ^ 53, 0 } }) do
    local some = column_of(between(set, span[1], span[2], limit), 2)
    missing = #some == limit and 1 or missing
    for _, member in ipairs(some) do
      members[#members + 1], zeros[#zeros + 1] = member, 0
    end
  end
  for _, member in ipairs(column_of(between(set, 0, STATE_SIZE, limit), 2)) do
    members[#members + 1] = member
  end
  return members, zeros, missing
end

-- Scores in RESCORED_KEY: of a queue's name and the last ready member that was checked; of its name, when all were.
local CHECKED_UP_TO, CHECKED_ALL = -1, -2

-- After this node's clock went back, the ready items may include some whose delay had ended only by the wrong clock.
-- Checks some more of them, once for each jump. Returns whether some are left.
local function find_delayed(queue, set)
  if not has_late_scores() then
    return false
  end
  local name, after = queue .. SEPARATOR .. SEPARATOR, ''
  local has_ready = #between(set, 0, 1, 1) > 0
  if has_ready and score_in(RESCORED_KEY, name) then
    return false
  end
  for _, entry in ipairs(column_of(between(RESCORED_KEY, CHECKED_UP_TO, 0, 2 ^ 31), 2)) do
    if sub(entry, 1, #name) == name then
      after = sub(entry, #name + 1)
    end
  end
  redis.call('ZREM', RESCORED_KEY, name .. after, name)
  if not has_ready then
    return false
  end
  local members = members_after(set, READY, MOVED_MAX, after, 0)
  local visited = visit_items(queue, members, function(i, raw)
    put_back_if_early(queue, members[i], raw)
  end)
  write_index()
  if visited == #members and visited < MOVED_MAX then
    redis.call('ZADD', RESCORED_KEY, CHECKED_ALL, name)
    return false
  end
  redis.call('ZADD', RESCORED_KEY, CHECKED_UP_TO, name .. members[visited])
  return true
end

-- The blocked member that was put first, or ''. Removes entries whose items are no longer blocked.
-- Blocked items may have no entries, and then any of them has to do.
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
-- than `kept_ms`, [member, …], blocked, oldest blocked member or '', reminders that are due, more than 0 if
-- the listed set may still lack members, [due time of a member, …]}.
operations[CENSUS] = function(queue, state, limit, after, due_ms, kept_ms, from_back)
  local set = INDEX_OF .. 'q:' .. queue
  end_marks(set, false, '')
  advance(queue, state == READY and math.max(limit, 1) or 1, -1)
  local function count(from, to)
    return redis.call('ZCOUNT', set, text(from), text(to, true))
  end
  local done_from, done_to = scores_of(DONE)
  local leases_from, leases_to = scores_of(LEASED)
  local expired = count(leases_from, leases_from + now_ms)
  local misplaced = 0
  if state == READY and limit > 0 then
    misplaced = count(STATE_SIZE, STATE_SIZE + now_ms) + expired
  elseif state == DELAYED and limit > 0 and after == '' and find_delayed(queue, set) then
    misplaced = 1
  end
  local members, dues
  if state == QUEUE_FRONT then
    members, dues, misplaced = front_of(set, limit)
  else
    members, dues = members_after(set, state, limit, after, due_ms, from_back == 1)
  end
  return {
    CENSUS_OF, count(-2 ^ 53, STATE_SIZE + now_ms) + expired, count(STATE_SIZE + now_ms, 2 * STATE_SIZE),
    count(leases_from + now_ms, leases_to), count(scores_of(DEAD)),
    count(done_from + now_ms + 1, done_to), count(done_from + now_ms + kept_ms + 1, done_to),
    members, count(scores_of(BLOCKED)), oldest_blocked(queue, set),
    redis.call('ZCOUNT', REMINDERS_KEY, '-inf', text(now_ms)), misplaced, dues,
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
