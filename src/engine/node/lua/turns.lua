-- turn: queues the daemons that compete for a register (`docs/internals/design/turns.md`). All of this is a hint.
--
-- Needs: sub, pack, unpack_all, now_us
-- Changes: operations
-- Offers: sweep_turns

-- A waiter asks at least twice a second. After this time it counts as dead, in microseconds.
local WAITER_KEPT = 1500000
-- Further daemons go on without a turn.
local WAITERS_MAX = 256
-- A daemon is slow for another one if its turns are more than this many times as long.
local SLOWER = 4
-- Fields of a waiter. Only a gap has the last one: the length of the slow turn before it. A gap is a waiter without a
-- daemon, which quick daemons pass.
local ID, STEP, ASKED, LENGTH, SLOW_LENGTH = 1, 2, 3, 4, 5

local now_s = math.floor(now_us / 1000000)

local function remove(register)
  redis.call('UNLINK', TURNS_OF .. register)
  redis.call('ZREM', TURNS_KEY, register)
end

local function is_slower(one, other)
  return (one[SLOW_LENGTH] or one[LENGTH]) > SLOWER * (other[SLOW_LENGTH] or other[LENGTH])
end

-- Whether a new waiter goes before the one at this position. It passes all slow daemons but the first, and if it is
-- pressing also that one. Among equals, it passes those that are less urgent and don't have the turn.
local function passes(own, waiters, at)
  local other = waiters[at]
  if not is_slower(other, own) then
    return at > 1 and other[STEP] < own[STEP] and not is_slower(own, other)
  elseif other[SLOW_LENGTH] or own[STEP] == PRESSING then
    return true
  end
  for i = 1, at - 1 do
    if is_slower(waiters[i], own) then
      return true
    end
  end
  return false
end

-- After a slow turn has kept quick daemons waiting, they get as much time as it took.
local function add_gap(waiters, ended, took)
  local at = 1
  while waiters[at] and is_slower(ended, waiters[at]) do
    at = at + 1
  end
  if at > 1 then
    table.insert(waiters, at, { string.rep('0', 17), PRESSING, now_us, math.min(took, ended[LENGTH]), ended[LENGTH] })
  end
end

-- Puts the caller behind all waiters that it may not pass. A repeated call keeps its position. Returns that position
-- from 1.
local function enter(waiters, own, at)
  if at and (at == 1 or waiters[at][STEP] >= own[STEP]) then
    waiters[at][ASKED] = now_us
    return at
  elseif at then
    table.remove(waiters, at)
  elseif #waiters >= WAITERS_MAX then
    return 1
  end
  at = #waiters + 1
  while at > 1 and passes(own, waiters, at - 1) do
    at = at - 1
  end
  table.insert(waiters, at, own)
  return at
end

-- `id` has the daemon and its number for this wait. Other daemons end its turn after `length` milliseconds. The
-- next daemon is woken with the caller's `token`, so that it can choose a higher ballot. The daemon `rival` has
-- outbid the caller, and is asked to take turns, too. If `most` is not 0, the caller enters only behind fewer daemons,
-- and waits for none of them.
--
-- Answers: {TURN_OF, the number of daemons ahead, or of all if the caller leaves; 1 if the caller was queued before}.
operations[TURN] = function(register, id, step, length, token, rival, most)
  if rival ~= '' then
    redis.pcall('PUBLISH', DAEMON_CHANNELS .. rival, 't::' .. register)
  end
  local key = TURNS_OF .. register
  local began, stored = unpack_all(redis.call('MGET', key)[1] or pack(0, {}))
  local waiters, at = {}, nil
  for i, waiter in ipairs(stored) do
    local is_over = math.abs(now_us - waiter[ASKED]) > (waiter[SLOW_LENGTH] and 0 or WAITER_KEPT) + waiter[LENGTH]
      or i == 1 and math.abs(now_us - began) > waiter[LENGTH]
    if waiter[ID] == id and step ~= LEAVE or waiter[ID] ~= id and not is_over then
      waiters[#waiters + 1] = waiter
    end
  end
  local ended = stored[1]
  if most == 0 and ended and ended ~= waiters[1] and not ended[SLOW_LENGTH] then
    add_gap(waiters, ended, math.abs(now_us - began))
  end
  for i, waiter in ipairs(waiters) do
    at = waiter[ID] == id and i or at
  end
  if most > 0 and step ~= LEAVE and #waiters >= most then
    return { TURN_OF, #waiters, 0 }
  end
  local ahead = step == LEAVE and #waiters or enter(waiters, { id, step, now_us, 1000 * length }, at) - 1
  local first = waiters[1]
  if not first then
    remove(register)
    return { TURN_OF, 0, 0 }
  end
  if first ~= stored[1] then
    began = now_us
    if (first[ID] ~= id or at) and not first[SLOW_LENGTH] then
      redis.pcall('PUBLISH', DAEMON_CHANNELS .. sub(first[ID], 1, 16), 't:' .. sub(first[ID], 17) .. ':' .. token)
    end
  end
  -- Always both, because only some batches reach the append-only file.
  redis.call('ZADD', TURNS_KEY, now_s, register)
  redis.call('SET', key, pack(began, waiters))
  return { TURN_OF, ahead, at and 1 or 0 }
end

-- Removes queues that their daemons have abandoned, also if the clock has gone back since.
function sweep_turns()
  if redis.call('ZCARD', TURNS_KEY) > 0 then
    for _, span in ipairs({ { '-inf', now_s - 5 }, { now_s + 5, '+inf' } }) do
      for _, register in ipairs(redis.call('ZRANGEBYSCORE', TURNS_KEY, span[1], span[2], 'LIMIT', 0, 256)) do
        remove(register)
      end
    end
  end
end
