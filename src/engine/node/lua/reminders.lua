-- reminders: deletes those that are `done`. Then returns up to `limit` that are due, and postpones them, so
-- that they come again if the daemon dies (`docs/internals/design/groups.md#reminders`).
--
-- Needs: additions, append, write_index, range, now_ms, text
-- Changes: operations

-- Answers: {NAMES, [reminder, …]}.
operations[REMINDERS] = function(limit, done)
  if #done > 0 then
    redis.call('ZREM', REMINDERS_KEY, unpack(done))
  end
  local due = limit > 0 and range('ZRANGEBYSCORE', REMINDERS_KEY, '-inf', text(now_ms), 'LIMIT', 0, limit) or {}
  if limit > 0 and #due == 0 then
    -- These were set by a clock that has gone back since.
    due = range('ZRANGEBYSCORE', REMINDERS_KEY, text(now_ms + REMIND_AFTER + 1), '+inf', 'LIMIT', 0, limit)
  end
  for _, reminder in ipairs(due) do
    append(additions, REMINDERS_KEY, text(now_ms + REMIND_AFTER), reminder)
  end
  write_index()
  return { NAMES, due }
end
