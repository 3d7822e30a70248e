-- The node's part in measuring leases by the daemons' clocks (protocol, "Leases and clocks"). It adds up
-- how far its clock has gone back, so `now_us + setback` never falls. answers.lua stores the result.

-- The stored numbers; keyspace.rs describes them.
local MEASURED_KEY = '{majorityd}:measured'
-- Positions in `watch`.
local WATCH_LINE, WATCH_ERA, WATCH_LOWEST, WATCH_INHERITS, WATCH_CHECKPOINTS = 1, 2, 3, 4, 5
-- In microseconds: more than the time between two reports; how often a batch without other writes stores
-- the time; and a time without batches that shows that no daemon was running.
local STEP_MAX, LAST_EVERY, SILENCE_MAX = 2000000, 250000, 3000000

-- 35 years.
local STAMP_AGE_MAX = 1125899906842624

-- Damage can turn a stored number into anything.
local function is_count(value)
  return type(value) == 'number' and value >= 0 and value < 2 ^ 58 and value % 1 == 0
end

local _, line, era, setback, last, highest = pcall(unpack_all, counters[2] or '')
-- Checkpoints to store.
local measured
local has_new_time = not (is_count(line) and is_count(era) and is_count(setback) and is_count(last)
  and is_count(highest) and last <= highest)
if has_new_time then
  line, era, setback, last, highest = now_us, 0, 0, now_us, now_us
  -- The node is new, or an earlier version has written its stamps. Their ages so far count.
  measured = not counters[2] and pack(line, now_us, { STAMP_AGE_MAX, now_us })
end
if now_us < last then
  setback, has_new_time = setback + last - now_us, true
  -- clock.lua will guess times for stamps that now lie in the future. No checkpoint holds for those.
  if highest > now_us + STEP_MAX then
    line, era, setback, highest = math.max(now_us, line + 1), 0, 0, now_us
  end
end
local is_on_line = watch and watch[WATCH_LINE] == line
if is_on_line and watch[WATCH_LOWEST] > now_us + setback then
  setback, has_new_time = watch[WATCH_LOWEST] - now_us, true
elseif watch and not is_on_line and now_us - last > SILENCE_MAX then
  -- This daemon can't tell whether the clock has gone back meanwhile.
  era, has_new_time = era + 1, true
end
-- The daemon's checkpoints, if they still hold.
local checkpoints = is_on_line and watch[WATCH_ERA] == era and watch[WATCH_CHECKPOINTS]
local inherited = watch and (not checkpoints or watch[WATCH_INHERITS] == 1)
  and (measured or redis.call('MGET', MEASURED_KEY)[1]) or ''
