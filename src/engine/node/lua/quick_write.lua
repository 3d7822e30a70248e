-- Writes the changes of a batch that has only usual operations and wakes no daemon. Then the batch `is_done`. If the
-- server refuses a write, bulk.lua tries again.
--
-- Needs: is_saved, has_others, wakes, places, saves_stats, changes, left, additions, dues, news, announce
-- Offers: is_done, wrote, is_full, refusal, subscribers

-- From here on, a batch of promises stays out of the append-only file, so it waits for no sync
-- (`docs/internals/design/durability.md#unsaved-promises`). A server that forbids this call saves the batch.
if not is_saved and not saves_stats then
  pcall(redis.set_repl, redis.REPL_NONE)
end

-- Whether the batch has changed a record. Such batches are counted, so that a recovery notices nodes
-- that lost some.
wrote = false
-- Whether the server exceeds its maxmemory; nil until the batch has written something that needs memory.
is_full = nil
-- The error with which the server has refused a write; '' if the trial of a report has passed; otherwise
-- false.
refusal = false

-- nil until the batch has asked.
local heard

-- Which letters of topics have subscribers (topic.rs), and `any` if a daemon has any subscription.
function subscribers()
  if not heard then
    local counts = redis.pcall(
      'PUBSUB', 'NUMSUB', CHANGES_CHANNEL,
      CHANGES_CHANNEL .. ':l', CHANGES_CHANNEL .. ':k', CHANGES_CHANNEL .. ':p', CHANGES_CHANNEL .. ':q'
    )
    heard = (counts[2] or 0) == 0 and {} or {
      any = true, l = counts[4] > 0, k = counts[6] > 0, p = counts[8] > 0, q = counts[10] > 0,
    }
  end
  return heard
end

is_done = not (left or has_others or wakes)
if is_done and #changes > 0 then
  is_done = not redis.pcall('MSET', unpack(changes)).err
  if additions then
    for set, members in pairs(additions) do
      is_done = is_done and type(redis.pcall('ZADD', set, unpack(members))) == 'number'
    end
  end
  is_done = is_done and (not dues or type(redis.pcall('ZADD', DUE_KEY, unpack(dues))) == 'number')
  if is_done then
    wrote, is_full = true, false
  end
  if is_done and news and (places or subscribers().any) then
    include('wake_ups')
    include('announce')
    for _, i in ipairs(news) do
      announce(KEYS[i + 1], ARGV[i + 2])
    end
  end
end
