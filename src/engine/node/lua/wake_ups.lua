-- Wakes daemons from the idle list of a queue (`docs/internals/design/hints.md#the-idle-list`). These are hints: if
-- they fail, the operation still succeeds.
--
-- Needs: byte, head_of, now_us, is_saved, saves_stats
-- Offers: daemon_of, write_unsaved, call_idle

-- One call passes over at most this many daemons that have died.
local DEAD_MAX = 256
-- For this many milliseconds, the claim of a woken daemon is expected. Longer than it waits before an audit.
local WOKEN_FOR = 250

-- The id of the daemon in the ballot from `at` on, as text.
function daemon_of(bytes, at)
  return string.format('%02x%02x%02x%02x%02x%02x%02x%02x', byte(bytes, at + 8, at + 15))
end

-- Runs a write that stays out of the append-only file, so that an idle daemon causes no sync. Returns nil if it fails.
function write_unsaved(...)
  local has_switched = (is_saved or saves_stats) and pcall(redis.set_repl, redis.REPL_NONE)
  local reply = redis.pcall(...)
  if has_switched then
    redis.set_repl(redis.REPL_ALL)
  end
  return type(reply) == 'number' and reply or nil
end

-- Wakes the first `count` daemons, and tells the next one that it is the deputy. `ballot` is the cause: its daemon is
-- passed over, and its token is in the messages.
--
-- A woken daemon stays first until it claims, with the negative time as its score. It counts as woken for further
-- items, because its claim will find them. The deputy hears of each.
function call_idle(queue, count, ballot)
  local list, rank, author, message = IDLE_OF .. queue, 0, nil, nil
  for _ = 1, DEAD_MAX do
    local daemon, score = unpack(redis.pcall('ZRANGE', list, rank, rank, 'WITHSCORES'))
    if not daemon then
      return
    end
    author = author or daemon_of(ballot, 1)
    local woken_ms = -tonumber(score)
    if daemon == author then
      rank = rank + 1
    elseif math.abs(now_us / 1000 - woken_ms) < WOKEN_FOR then
      rank, count = rank + 1, count - 1
    else
      -- A daemon that has not followed its wake-up is dropped like one that has died.
      local heard = 0
      if woken_ms <= 0 then
        message = message or string.format(':%.0f:', head_of(ballot, 1)) .. queue
        heard = redis.pcall('PUBLISH', DAEMON_CHANNELS .. daemon, (count > 0 and WAKE or DEPUTY) .. message)
      end
      if heard == 0 then
        if not write_unsaved('ZREM', list, daemon) then
          return
        end
      elseif count > 0 and write_unsaved('ZADD', list, string.format('%.0f', -now_us / 1000), daemon) then
        rank, count = rank + 1, count - 1
      else
        return
      end
    end
  end
end
