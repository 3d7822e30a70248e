-- Follows this node's clock; stopwatch.rs has the reasons and the terms. The steady time is `now_us + setback`.
-- answers.lua stores the result, and keyspace.rs describes the stored numbers.
--
-- Needs: pack, unpack_all, now_us, raws, incarnation
-- Needs: seen_line, seen_era, lowest_time, inherits, is_vague, seen_doubt, seen_stored
-- Changes: checkpoints
-- Offers: line, era, setback, last, highest, old_doubt, doubt, put_back, has_new_time, fell_from, measured, inherited
-- Offers: is_count

-- A time without batches that shows that no daemon was running, in microseconds.
local SILENCE_MAX = 3000000
-- 35 years.
local STAMP_AGE_MAX = 1125899906842624

-- Damage can turn a stored number into anything.
function is_count(value)
  return type(value) == 'number' and value >= 0 and value < 2 ^ 58 and value % 1 == 0
end

-- `line` and `era` name the timeline. A new line also ends the stored checkpoints, and a new era does not.
local _
_, line, era, setback, last, highest, old_doubt, put_back = pcall(unpack_all, raws[RAW_TIME] or '')
old_doubt, put_back = is_count(old_doubt) and old_doubt or 0, is_count(put_back) and put_back or 0
has_new_time = not (is_count(line) and is_count(era) and is_count(setback) and is_count(last)
  and is_count(highest) and last <= highest)
-- Checkpoints to store.
measured = false
if has_new_time then
  line, era, setback, last, highest = now_us, 0, 0, now_us, now_us
  -- The node is new, or its data has no timeline. The stamps' ages so far count.
  measured = not raws[RAW_TIME] and pack(line, now_us, { STAMP_AGE_MAX, now_us })
end
-- jumps.lua will guess times for stamps that now lie in the future. No checkpoint holds for those.
fell_from = now_us < last and highest > now_us + STEP_MAX and last
if fell_from then
  line, era, setback, last, highest = math.max(now_us, line + 1), 0, 0, now_us, now_us
  put_back, has_new_time = 0, true
end
local is_on_line = seen_line == line
local fallen = math.max(last - now_us, is_on_line and lowest_time - now_us - setback or 0)
if fallen > 0 then
  setback, has_new_time = setback + fallen, true
end
-- The clock may be further behind than this daemon can tell.
doubt = old_doubt
if seen_line and (not is_on_line or is_vague) then
  doubt, has_new_time = math.max(now_us, doubt + 1), true
end
-- A restart may have lost the latest times. After a silence, the new era is a precaution beside the doubt.
if seen_line and not is_on_line and (incarnation == '' or now_us - last > SILENCE_MAX) then
  era = math.max(now_us, era + 1)
end

-- The daemon's checkpoints count only on its timeline.
local is_on_timeline = is_on_line and seen_era == era
checkpoints = is_on_timeline and checkpoints
if is_on_timeline and seen_doubt ~= old_doubt then
  -- The next doubt costs the less, the later the stored time is.
  has_new_time = true
  for i = 2, checkpoints and #checkpoints or 0, 2 do
    checkpoints[i] = math.min(checkpoints[i], seen_stored)
  end
end
inherited = seen_line and (not is_on_timeline or inherits) and (measured or redis.call('MGET', MEASURED_KEY)[1]) or ''
