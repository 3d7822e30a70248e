-- claim and census: operations on a whole queue (protocol, "Queues").

local now_ms = math.floor(now_us / 1000)
-- Number of marks, expired leases, and delayed items without an entry by priority that one operation
-- makes ready at most.
local MOVED_MAX = 1000
-- Number of requests that search for due items by priority: one for each priority, and some for
-- outdated entries.
local SEARCHES_MAX = 32

-- A claimed item is marked for a moment, which hides it from other claims. The score of a marked
-- item is below 0: the time when the mark ends, in milliseconds since the token epoch, times 4,096,
-- plus 12 bits of the id of the daemon, minus 2^53.
local function mark_score(ms)
  return (ms - TOKEN_EPOCH_MS) * TOKENS_PER_MS - 2 ^ 53
end

-- The scores of a state: from the first up to the second, which does not belong to it.
local function scores_of(state)
  return (state - READY) * STATE_SIZE, (state - READY + 1) * STATE_SIZE
end

local function text(number, is_excluded)
  return string.format(is_excluded and '(%.0f' or '%.0f', number)
end

-- Returns members and scores between two scores, the second excluded.
local function between(set, from, to, most)
  return redis.call('ZRANGEBYSCORE', set, text(from), text(to, true), 'WITHSCORES', 'LIMIT', 0, most)
end

-- Makes up to `most` delayed items ready that are due, the first by priority. Returns their number.
local function advance_first(set, timed_set, most)
  local count, from = 0, '-'
  for _ = 1, SEARCHES_MAX do
    local first = redis.call('ZRANGEBYLEX', timed_set, from, '+', 'LIMIT', 0, 1)[1]
    if not first or count >= most then
      break
    end
    local priority = sub(first, 1, PRIORITY_LENGTH)
    local due = redis.call(
      'ZRANGEBYLEX', timed_set, '[' .. priority, '(' .. priority .. due_bytes(now_ms), 'LIMIT', 0, most - count
    )
    local before = count
    for _, entry in ipairs(due) do
      local member = priority .. sub(entry, PRIORITY_LENGTH + DUE_LENGTH + 1)
      local rank = redis.call('ZRANK', set, member)
      local score = rank and tonumber(redis.call('ZRANGE', set, rank, rank, 'WITHSCORES')[2]) or 0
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

-- Makes items ready whose delay, lease or mark has ended. Of delayed items, only the first `most` by
-- priority: the others stay where they are, and count as ready. The marks of the daemon `owner` with
-- scores below `used_from` end, too: it has already leased the items that it wanted. Returns the
-- milliseconds until the next item is due, or -1, and whether other daemons have marks, as 1 or 0.
local function advance(queue, most, owner, used_from)
  local set, timed_set = INDEX_OF .. 'q:' .. queue, TIMED .. queue
  local over, next_due, is_contended = mark_score(now_ms), -1, 0
  local marks = between(set, -2 ^ 53, 0, MOVED_MAX)
  for i = 1, #marks, 2 do
    local score = tonumber(marks[i + 1])
    local is_own = score % TOKENS_PER_MS == owner
    if score < over or is_own and score < used_from then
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
-- know of that one. Whether an item may really be leased is decided by quorum, not here.
--
-- Answers: {CLAIMED, [priority and order, record, …], floor, milliseconds until the next item is due
-- or -1, 1 if other daemons have marks else 0}. An item with a higher promise is not prepared, but
-- is in the answer with that promise; otherwise the daemon would take later items first.
OTHERS[CLAIM] = function(queue, count, max_bytes, mark_ms, used_ms, ballot, before)
  if is_early then
    return TOO_FAR_AHEAD
  end
  local set = INDEX_OF .. 'q:' .. queue
  local owner = byte(ballot, 15) % 16 * 256 + byte(ballot, 16)
  local next_due, is_contended = advance(queue, 2 * count, owner, mark_score(now_ms - used_ms + mark_ms + 1))
  local mark = text(mark_score(now_ms + mark_ms) + owner)
  local rows, size, changed = {}, 0, {}
  local members = redis.call('ZRANGEBYSCORE', set, '0', '0', 'LIMIT', 0, 2 * count)
  if before ~= '' and #members > 0 then
    local rank = redis.call('ZCOUNT', set, '-inf', '0') - 1
    if sub(redis.call('ZRANGE', set, rank, rank)[1], 1, PRIORITY_LENGTH) ~= sub(before, 1, PRIORITY_LENGTH) then
      before = ''
    end
  end
  while before ~= '' and #members > 0 and not below(members[#members], before, #before) do
    members[#members] = nil
  end
  -- Few records are read at once, because the claim ends when they exceed `max_bytes`.
  for first = 1, #members, 16 do
    local keys = {}
    for i = first, math.min(first + 15, #members) do
      keys[#keys + 1] = RECORDS .. 'q:' .. queue .. SEPARATOR .. sub(members[i], 12)
    end
    for i, raw in ipairs(redis.call('MGET', unpack(keys))) do
      if #rows >= 2 * count or size >= max_bytes then
        break
      end
      local member = members[first + i - 1]
      local state = raw and not is_damaged(raw) and byte(raw, STATE) % LIST
      -- The index may be outdated, so the record has to confirm that the item may be ready.
      if state and state >= READY and state <= LEASED and sub(raw, REST, REST + 10) == sub(member, 1, 11) then
        local _, promised = prepare(raw, ballot, false)
        if promised then
          changed[#changed + 1], changed[#changed + 2] = keys[i], promised
        end
        append(additions, set, mark, member)
        rows[#rows + 1], rows[#rows + 2] = member, promised or raw
        size = size + #raw
      else
        append(removals, set, member)
        if state then
          move(keys[i], false, raw, sub(raw, #raw + 1 - TIME_LENGTH * stamps_in(raw)))
        end
      end
    end
  end
  shown = shown + size
  if #changed > 0 then
    redis.call('MSET', unpack(changed))
    wrote = true
  end
  write_index()
  if #rows > 0 then
    next_due = math.min(next_due < 0 and mark_ms or next_due, mark_ms)
  end
  return { CLAIMED, rows, floor, next_due, is_contended }
end

-- Returns up to `limit` members in one state in their order, after the member `after` ('' for the
-- start). Of done items, only those that need not be remembered any more. If that is no longer in the set, the list continues where it would be if it were due at
-- `due_ms`.
local function members_after(set, state, limit, after, due_ms)
  local from, to = scores_of(state)
  if state == DELAYED then
    from = from + now_ms
  elseif state == DONE then
    to = from + now_ms + 1
  end
  local last = redis.call('ZCOUNT', set, '-inf', text(to, true)) - 1
  local first = redis.call('ZCOUNT', set, '-inf', text(from, true))
  if after ~= '' then
    local is_added = redis.call('ZADD', set, 'NX', text(scores_of(state) + due_ms), after)
    first = redis.call('ZRANK', set, after) + 1 - is_added
    if is_added == 1 then
      redis.call('ZREM', set, after)
    end
  end
  last = math.min(last, first + limit - 1)
  return last >= first and redis.call('ZRANGE', set, first, last) or {}
end

-- census: counts the items of a queue by this node's index, and lists some members in one state.
--
-- Answers: {CENSUS_OF, ready, delayed, leased, dead, done, done items that are remembered for more
-- than `kept_ms`, first ready member or '', [member, …], blocked}.
OTHERS[CENSUS] = function(queue, state, limit, after, due_ms, kept_ms)
  local set = INDEX_OF .. 'q:' .. queue
  advance(queue, state == READY and math.max(limit, 1) or 1)
  local function count(from, to)
    return redis.call('ZCOUNT', set, text(from), text(to, true))
  end
  local done_from, done_to = scores_of(DONE)
  local first = redis.call('ZRANGEBYSCORE', set, '0', '0', 'LIMIT', 0, 1)[1] or ''
  return {
    CENSUS_OF, count(-2 ^ 53, STATE_SIZE + now_ms), count(STATE_SIZE + now_ms, 2 * STATE_SIZE),
    count(scores_of(LEASED)), count(scores_of(DEAD)),
    count(done_from + now_ms + 1, done_to), count(done_from + now_ms + kept_ms + 1, done_to), first,
    members_after(set, state, limit, after, due_ms), count(scores_of(BLOCKED)),
  }
end
