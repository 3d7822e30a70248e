-- turn: queues the daemons that compete for a register (`docs/internals/design/turns.md`). All of this is a hint.
--
-- Needs: sub, pack, unpack_all, now_us
-- Changes: operations
-- Offers: sweep_turns

-- A waiter asks at least twice a second. After this time it counts as dead, in microseconds.
local WAITER_KEPT = 1500000
-- Further daemons go on without a turn.
local WAITERS_MAX = 256
-- Fields of a waiter.
local ID, STEP, ASKED, LENGTH = 1, 2, 3, 4

local now_s = math.floor(now_us / 1000000)

local function remove(register)
  redis.call('UNLINK', TURNS_OF .. register)
  redis.call('ZREM', TURNS_KEY, register)
end

-- Puts the caller behind the current turn, and behind all waiters that are at least as urgent. A repeated call keeps
-- its position. Returns that position from 1.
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
  while at > 2 and waiters[at - 1][STEP] < own[STEP] do
    at = at - 1
  end
  table.insert(waiters, at, own)
  return at
end

-- `id` has the daemon and its number for this wait. Other daemons end its turn after `length` milliseconds. The
-- next daemon is woken with the caller's `token`, so that it can choose a higher ballot. The daemon `rival` has
-- outbid the caller, and is asked to take turns, too. If `most` is not 0, the caller enters only behind fewer daemons.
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
    local is_over = math.abs(now_us - waiter[ASKED]) > WAITER_KEPT + waiter[LENGTH]
      or i == 1 and math.abs(now_us - began) > waiter[LENGTH]
    if waiter[ID] == id and step ~= LEAVE or waiter[ID] ~= id and not is_over then
      waiters[#waiters + 1] = waiter
      at = waiter[ID] == id and #waiters or at
    end
  end
  if most > 0 and #waiters >= most then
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
    if first[ID] ~= id or at then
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
