-- idle and occupied: keep the idle list of a queue, the daemons that wait for its items
-- (`docs/internals/design/hints.md#the-idle-list`). A daemon's score is its `standing`; the lowest is first.
--
-- Needs: sub, now_us, is_damaged, stamps_in, put_back, visit_records, now_ms, text, scores_of, has_late_scores
-- Needs: between, mark_owner, first_due, daemon_of, write_unsaved, call_idle
-- Changes: operations
-- Offers: update_idle, sweep_idle

-- This many daemons at the front keep a timer for the next item that is due.
local FRONT = 2
-- A list that no daemon has entered or polled for this many minutes is deleted. Polls are at most 90 s apart.
local LIST_KEPT = 5

local minute = math.floor(now_us / 60000000)

-- Adds the daemon, or changes its standing. Returns whether it is new. Then it checks two others, so that daemons
-- which have died can't pile up at the end of a list.
local function enter(list, daemon, standing)
  if write_unsaved('ZADD', list, text(standing), daemon) ~= 1 then
    return false
  end
  local size = redis.call('ZCARD', list)
  if size > FRONT then
    local at = (now_us + tonumber(sub(daemon, -6), 16)) % (size - 1)
    for _, other in ipairs(redis.call('ZRANGE', list, at, at + 1)) do
      if other ~= daemon and redis.pcall('PUBSUB', 'NUMSUB', DAEMON_CHANNELS .. other)[2] == 0 then
        write_unsaved('ZREM', list, other)
      end
    end
  end
  return true
end

local function place_in(list, daemon)
  local rank = redis.pcall('ZRANK', list, daemon)
  return type(rank) ~= 'number' and ABSENT or rank < FRONT and AT_FRONT or BEHIND
end

-- The number of items that are ready or due.
local function count_ready(queue)
  local set, leased = INDEX_OF .. 'q:' .. queue, scores_of(LEASED)
  return redis.call('ZCOUNT', set, 0, text(STATE_SIZE + now_ms, true))
    + redis.call('ZCOUNT', set, text(leased), text(leased + now_ms, true))
end

-- Enters the daemon of `ballot`, which is about to hold `leases` more; without a `standing`, removes it. Wakes up to
-- `wakes` others for ready items. If the daemon leaves the front, the next one must learn of items that are due within
-- `soon_ms`. Returns the daemon's place.
function update_idle(queue, ballot, standing, leases, wakes, soon_ms)
  local list, daemon = IDLE_OF .. queue, daemon_of(ballot, 1)
  local is_empty = redis.pcall('ZCARD', list) == 0
  local before, place = is_empty and ABSENT or place_in(list, daemon), ABSENT
  if standing and standing > 0 then
    enter(list, daemon, standing + leases * STANDING_OF_LEASE)
    write_unsaved('ZADD', IDLE_KEY, minute, queue)
    place = place_in(list, daemon)
  elseif before ~= ABSENT then
    write_unsaved('ZREM', list, daemon)
  end
  local count = not is_empty and wakes > 0 and math.min(count_ready(queue), wakes) or 0
  if count > 0 or before == AT_FRONT and place ~= AT_FRONT and first_due(queue) < now_ms + soon_ms then
    call_idle(queue, count, ballot)
  end
  return place
end

-- idle: enters or leaves the list without a claim. If `ends_marks` is 1, the daemon's marked items are ready again.
--
-- Answers: {IDLE_AT, place}.
operations[IDLE] = function(queue, ballot, standing, wakes, soon_ms, ends_marks)
  local set = INDEX_OF .. 'q:' .. queue
  local marks = ends_marks == 1 and between(set, -2 ^ 53, 0, MOVED_MAX) or {}
  for i = 1, #marks, 2 do
    if marks[i + 1] % TOKENS_PER_MS == mark_owner(ballot) then
      redis.call('ZADD', set, '0', marks[i])
    end
  end
  return { IDLE_AT, update_idle(queue, ballot, standing, 0, wakes, soon_ms) }
end

-- Whether a daemon in the list has to claim. The front looks after items that are due soon, and the others only after
-- those that it has left behind. A daemon that was missing may have lost a wake-up.
local function needs_claim(queue, daemon, was_missing, soon_ms)
  local due = first_due(queue)
  if due == math.huge then
    return false
  end
  -- In the last two cases, only a claim can tell when delays and leases end.
  return due < now_ms - OVERDUE_AFTER or put_back >= now_ms or has_late_scores()
    or due < now_ms + soon_ms and (was_missing or place_in(IDLE_OF .. queue, daemon) ~= BEHIND)
end

-- occupied: keeps a daemon in the lists of these queues. Returns those that it has to claim, or that expire without
-- use. If records are large, the last queues count as such.
--
-- Answers: {NAMES, [queue, …]}.
operations[OCCUPIED] = function(settings, daemon, standing, soon_ms)
  local found, used = {}, {}
  local visited = visit_records(settings, RECORDS, function(i, record)
    local queue = sub(settings[i], 3)
    local was_missing = enter(IDLE_OF .. queue, daemon, standing)
    used[2 * i - 1], used[2 * i] = minute, queue
    if record and (is_damaged(record) or stamps_in(record) > 0) or needs_claim(queue, daemon, was_missing, soon_ms) then
      found[#found + 1] = queue
    end
  end)
  if #used > 0 then
    write_unsaved('ZADD', IDLE_KEY, unpack(used))
  end
  for i = visited + 1, #settings do
    found[#found + 1] = sub(settings[i], 3)
  end
  return { NAMES, found }
end

-- Removes lists that their daemons have abandoned, also if the clock has gone back since.
function sweep_idle()
  for _, span in ipairs({ { '-inf', minute - LIST_KEPT }, { minute + LIST_KEPT, '+inf' } }) do
    for _, queue in ipairs(redis.call('ZRANGEBYSCORE', IDLE_KEY, span[1], span[2], 'LIMIT', 0, 256)) do
      redis.call('UNLINK', IDLE_OF .. queue)
      redis.call('ZREM', IDLE_KEY, queue)
    end
  end
end
