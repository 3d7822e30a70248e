-- Wakes daemons from the idle list of a queue (`docs/internals/design/hints.md#the-idle-list`). These are hints: if
-- they fail, the operation still succeeds.
--
-- Needs: byte, head_of, is_saved, saves_stats
-- Offers: daemon_of, write_unsaved, call_idle

-- One call passes over at most this many daemons that have died.
local DEAD_MAX = 256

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

-- Removes the first `count` daemons and wakes them. The next one stays, and is the deputy. `ballot` is the
-- cause: its daemon is passed over, and its token is in the messages.
function call_idle(queue, count, ballot)
  local list, rank, author, message = IDLE_OF .. queue, 0, nil, nil
  for _ = 1, DEAD_MAX do
    local daemon = redis.pcall('ZRANGE', list, rank, rank)[1]
    if not daemon then
      return
    end
    author = author or daemon_of(ballot, 1)
    if daemon == author then
      rank = rank + 1
    else
      message = message or string.format(':%.0f:', head_of(ballot, 1)) .. queue
      local heard = redis.pcall('PUBLISH', DAEMON_CHANNELS .. daemon, (count > 0 and WAKE or DEPUTY) .. message)
      if type(heard) ~= 'number' or heard > 0 and count == 0 or not write_unsaved('ZREM', list, daemon) then
        return
      end
      count = count - math.min(heard, 1)
    end
  end
end
