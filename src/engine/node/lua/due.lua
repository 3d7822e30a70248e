-- due: hands out the registers that garbage collection has to see to
-- (`docs/internals/design/maintenance.md#the-due-index`). quick.lua and index.lua add the entries. An entry
-- may be too early, so its record decides.
--
-- Needs: sub, now_us, wait_of, additions, guard_of, stamps_in, times_in, is_damaged, after_jump, times_now
-- Needs: removals, append, age_of, second_in, add_due, write_index, column_of, visit_records, text, between
-- Changes: operations

-- An expired lease can be extended until it is cleaned up. Its holder has this many seconds for that.
local LOCK_GRACE = 30
-- An entry that was handed out is due again after as many seconds as it is late, within these bounds.
local AGAIN_MIN, AGAIN_MAX = 15, 600
-- Entries that wait until records can be removed again, scored by the second since when.
local PARKED_KEY = '{majorityd}:i:parked'

-- The seconds until a record is due, and whether it is listed. Nil if it is never due.
local function due_in(key, record)
  if not record or is_damaged(record) then
    return nil
  end
  local kind = sub(key, 1, 1)
  local wait, is_listed = wait_of(kind, record)
  if not wait or stamps_in(record) == 0 or guard_of(record) == 0 then
    return wait and 0, is_listed
  end
  local times = times_in(record)
  -- A time in the future that no jump explains does not age until the prepare of a sweep starts it again.
  if is_listed and not after_jump(sub(times, 1, TIME_LENGTH)) then
    return 0, true
  end
  return wait - age_of(times_now(times)) + (is_listed and kind == 'l' and LOCK_GRACE or 0), is_listed
end

-- Adds entries for the keys in `bare`, whose records may have only a promise. Then looks at up to `limit` entries
-- that have been due for `late` seconds. It postpones those that it returns, so they come again if the daemon
-- dies. With `may_remove` 0, it parks the entries of unlisted records instead.
--
-- Answers: {DUE_OF, [key, …], 1 if more are due else 0, seconds since the first entry is due, parked entries}.
operations[DUE] = function(bare, limit, late, may_remove)
  for _, key in ipairs(bare) do
    add_due(key, FORGET_LAG)
  end
  write_index()
  if limit == 0 then
    return { DUE_OF, {}, 0, 0, 0 }
  end
  local set, now_s = DUE_KEY, math.floor(now_us / 1000000)
  local parked = redis.call('ZCARD', PARKED_KEY)
  local rows = between(set, 0, now_s - late + 1, limit)
  local since = tonumber(rows[2] or now_s)
  if parked > 0 then
    since = math.min(since, redis.call('ZRANGE', PARKED_KEY, 0, 0, 'WITHSCORES')[2])
    if may_remove == 1 then
      set, rows = PARKED_KEY, between(PARKED_KEY, 0, 2 ^ 53, limit)
    end
  end
  local keys, due = column_of(rows, 2), {}
  -- The daemon may have all these records in its memory at once.
  local seen = visit_records(keys, RECORDS, function(i, record)
    local key = keys[i]
    local wait, is_listed = due_in(key, record)
    local parks = wait and wait <= 0 and not is_listed and may_remove == 0
    if parks or not wait or set == PARKED_KEY then
      append(removals, set, key)
    end
    if parks then
      append(additions, PARKED_KEY, text(now_s), key)
    elseif wait and wait > 0 then
      append(additions, DUE_KEY, second_in(wait), key)
    elseif wait then
      append(additions, DUE_KEY, second_in(math.min(math.max(-wait, AGAIN_MIN), AGAIN_MAX)), key)
      due[#due + 1] = key
    end
  end)
  write_index()
  local has_more = (seen < #keys or #keys == limit or set == PARKED_KEY) and 1 or 0
  return { DUE_OF, due, has_more, now_s - since, parked }
end
