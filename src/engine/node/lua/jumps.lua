-- What the latest jump of this node's clock means for the times of stamps
-- (`docs/internals/design/clocks.md#clock-jumps`), and how old a stamp is by a daemon's checkpoints. Times in
-- records stay as they are until a prepare: if the clock jumps again, they may be right.
--
-- Needs: sub, pack, unpack_all, head_of, now_us, now, checkpoints, setback, fell_from, times_in
-- Offers: load_clock, has_jumped, time_bytes, after_jump, time_now, times_now, record_now, measured_left

local clock

-- The latest jump, as a step between two reports. `last` in clock.lua can't show it, because a batch of an earlier
-- version may have come first, which updates that and notes no jump. report.lua stores the array.
function load_clock()
  if clock then
    return clock
  end
  local raw = redis.call('MGET', CLOCK_KEY)[1]
  clock = raw and unpack_all(raw) or { now_us, 0, 0, 0, 0 }
  local from = clock[CLOCK_LAST]
  local step, back = now_us - from, clock[CLOCK_FROM] - clock[CLOCK_TO]
  -- A step forward looks like a pause of all daemons. Only one that undoes the last setback is a jump.
  local is_undone = back > STEP_MAX and step > math.max(back - STEP_MAX, STEP_MAX)
    and step < back * 1.1 + 5 * STEP_MAX
  if step < -STEP_MAX or is_undone then
    local highest = math.max(clock[CLOCK_EDGE], clock[CLOCK_AHEAD] or 0, from)
    -- After a step forward, the times that move begin where the setback has ended. Others may still be in the future.
    local edge, ahead = is_undone and clock[CLOCK_TO] or highest, is_undone and highest > now_us + STEP_MAX and highest
    clock, has_jumped = { now_us, from, now_us, edge, clock[CLOCK_TOKEN], ahead or nil }, true
  end
  return clock
end

-- A time as 8 bytes, like `now`.
function time_bytes(us)
  return sub(pack(math.max(us, 2 ^ 32)), 2)
end

-- The time that this node's clock would have shown for `since` if it had always been as it is now, or a
-- later one. Nil for a time in the future that no jump explains.
function after_jump(since)
  local us = head_of(since, 1)
  if us <= now_us and now_us - us <= STEP_MAX then
    return since
  end
  local last, from, to, edge, _, ahead = unpack(load_clock())
  local is_future = us > math.max(now_us, last) + STEP_MAX
  -- This batch has found a setback that no report shows. answers.lua will store it, and earlier jumps don't apply.
  if is_future and fell_from and to ~= now_us then
    return nil
  end
  if from > to and is_future and us <= edge + STEP_MAX then
    return time_bytes(math.min(math.min(us, from) - from + to, now_us))
  end
  -- The clock was that far ahead before an earlier jump.
  if ahead and is_future and us <= ahead + STEP_MAX then
    return time_bytes(math.min(to, now_us))
  end
  -- A time that has been moved is above this range, so it is never moved twice.
  if from < to and us >= edge and us <= from + STEP_MAX and us + to - from > from + STEP_MAX then
    return time_bytes(math.min(us + to - from, now_us))
  end
  return us <= now_us and since or nil
end

-- The same, but a time from the future starts again now. Otherwise it would not age until the clock has
-- caught up, which may take years.
function time_now(since)
  return after_jump(since) or now
end

-- The same for all times at the end of a record.
function times_now(times)
  if #times == TIME_LENGTH then
    return time_now(times)
  end
  local all = {}
  for at = 1, #times, TIME_LENGTH do
    all[#all + 1] = time_now(sub(times, at, at + TIME_LENGTH - 1))
  end
  return table.concat(all)
end

-- The record with the times that it would have if this node's clock had not jumped.
function record_now(record)
  local times = times_in(record)
  local moved = times_now(times)
  return moved == times and record or sub(record, 1, #record - #times) .. moved
end

-- The milliseconds until the first of these times has a measured age of `length_ms`. Nil without checkpoints.
function measured_left(times, length_ms)
  local since, left = head_of(time_now(sub(times, 1, TIME_LENGTH)), 1) + setback, nil
  for i = 1, checkpoints and #checkpoints or 0, 2 do
    left = math.min(left or math.huge, length_ms - math.min(checkpoints[i], checkpoints[i + 1] - since) / 1000)
  end
  return left
end
