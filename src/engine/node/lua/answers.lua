-- Returns MessagePack: [BATCH_DONE, incarnation id, vid of the node's member list, microseconds, [answer, …],
-- writes, room, refusal, line, era, setback, old doubt, doubt, stored steady time, stored checkpoints or ''].
-- `writes` counts the batches that have changed something on this node; it is 0 if this one has not. `room` is 1
-- if the server has free memory, the array of excess.lua if it exceeds its maxmemory, and 0 if this batch did not find
-- out. quick_write.lua describes `refusal`, and clock.lua the rest.
--
-- Needs: pack, unpack_all, now_us, is_saved, incarnation, writes, own_list, new_stats, saves_stats, answers
-- Needs: era, setback, last, highest, old_doubt, doubt, put_back, has_new_time, fell_from, measured, inherited
-- Needs: wrote, is_full, refusal, excess
-- Changes: line

-- How often a batch without other writes stores the time, in microseconds.
local LAST_EVERY = 250000

local time = (wrote and is_saved or measured or has_new_time or now_us - last > LAST_EVERY)
  and pack(line, era, setback, now_us, math.max(highest, now_us), doubt, put_back)
-- A node without an incarnation id counts nothing: a recovery compares its count with that of the incarnation before.
local is_counted = wrote and incarnation ~= ''
local has_saved = is_counted and is_saved
if has_saved then
  -- The file would repeat INCR, not its result, and lacks the batches that were not saved.
  redis.call('MSET', WRITES_KEY, writes + 1, TIME_KEY, time)
elseif is_counted then
  redis.call('INCR', WRITES_KEY)
end
if time and not has_saved or measured or new_stats then
  if not (wrote or measured or saves_stats) then
    pcall(redis.set_repl, redis.REPL_NONE)
  end
  redis.pcall('UNLINK', NO_KEY)
  if time and not has_saved and redis.pcall('SET', TIME_KEY, time).err then
    -- The daemon remains a newcomer until its doubt is stored.
    time, line = false, doubt == old_doubt and line or 0
  end
  if measured then
    redis.pcall('SET', MEASURED_KEY, measured)
  end
  if new_stats then
    local node = unpack_all(redis.call('GET', NODE_KEY))
    node[NODE_STATS] = { unpack(new_stats, 1, STATS_RESET) }
    redis.pcall('SET', NODE_KEY, pack(node))
    redis.pcall('SET', STATS_KEY, pack(new_stats))
  end
end
-- jumps.lua finds a setback by the time of the last report. If only other batches have seen the clock ahead, their
-- items would keep scores in the future.
if fell_from then
  pcall(function()
    local clock = unpack_all(redis.call('GET', CLOCK_KEY) or pack({ 0, 0, 0, 0, 0 }))
    local is_stored = clock[CLOCK_TO] == now_us and clock[CLOCK_FROM] > now_us
    local reported = clock[is_stored and CLOCK_FROM or CLOCK_LAST]
    if fell_from > reported + STEP_MAX then
      -- The length of the setback stays that of the reports. Otherwise older stamps would age by the step ahead.
      clock[CLOCK_FROM], clock[CLOCK_TO] = math.max(reported, now_us + 1), now_us
      -- A long setback is also left for the next report to find, which corrects the times of the daemons.
      if reported < now_us + 5 * STEP_MAX then
        clock[CLOCK_LAST] = now_us
      end
      clock[CLOCK_EDGE] = math.max(clock[CLOCK_EDGE], fell_from)
      redis.call('UNLINK', RESCORED_KEY)
      redis.call('SET', CLOCK_KEY, pack(clock))
    end
  end)
end
local room = is_full == false and 1 or 0
if is_full then
  include('excess')
  room = excess
end
return pack({
  BATCH_DONE, incarnation, own_list, now_us, answers, is_counted and writes + 1 or 0, room, refusal,
  line, era, setback, old_doubt, doubt, (time and now_us or math.min(last, now_us)) + setback, inherited,
})
