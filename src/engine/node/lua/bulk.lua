-- Runs the operations that quick.lua has left, and writes all changed records.
--
-- Needs: find, codes, raws, wakes, write_index, on_register, announce, wake
-- Changes: answers, changes, left, wrote, is_full, refusal
-- Offers: try_write

-- The number of operations that were begun.
local begun = 0
left = left or {}

local function run_on()
  for j = begun + 1, #left do
    begun = j
    local i = left[j]
    local answer, record = on_register(codes[i], KEYS[i + 1], raws[RAW_STATS + i], ARGV[i + 2])
    answers[i] = answer
    if record then
      changes[#changes + 1] = KEYS[i + 1]
      changes[#changes + 1] = record
    end
  end
end

while begun < #left do
  local has_run, problem = pcall(run_on)
  if not has_run then
    -- The record has the right format, but its lengths are wrong. The others still run.
    answers[left[begun]] = { DAMAGED, tostring(problem) }
  end
end

-- Runs a function that writes, also on a server that is out of memory. Daemons decide what may still be added
-- to a full node. The node itself refuses nothing, because a round of agreement must not end half way. Returns
-- nil, or the message of an error.
function try_write(write)
  local done, problem = pcall(write)
  if not done and string.sub(type(problem) == 'table' and problem.err or problem, 1, 3) == 'OOM' then
    is_full = true
    redis.call('UNLINK', NO_KEY)
    done, problem = pcall(write)
  end
  if not done then
    return tostring(type(problem) == 'table' and problem.err or problem)
  end
  is_full = is_full or false
end

if #changes > 0 then
  local problem = try_write(function()
    redis.call('MSET', unpack(changes))
    wrote = true
    write_index()
  end)
  -- A key of another type concerns only the calls that use it.
  refusal = problem and not find(problem, 'WRONGTYPE', 1, true) and problem or false
  for i = 1, #codes do
    if problem then
      answers[i] = { FAILED, problem }
    elseif codes[i] % ACCEPT >= ANNOUNCED and answers[i] == ACCEPTED then
      announce(KEYS[i + 1], ARGV[i + 2])
    end
  end
  for j = 1, wakes and not problem and #wakes or 0, 2 do
    if answers[wakes[j]] == ACCEPTED then
      wake(KEYS[wakes[j] + 1], wakes[j + 1])
    end
  end
end
