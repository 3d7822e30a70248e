-- sizes: estimates the memory of queues, and finds their oldest ready items. No admission depends on these figures.
--
-- Needs: sub, now_ms, text, between, scores_of, below, load
-- Changes: spent, operations

-- A sample is this many neighbours in the index.
local SAMPLE_ITEMS = 4
-- Bytes that Redis needs for an item besides its record and its names. Its allocator rounds all sizes up, too.
local ITEM_OVERHEAD, ROUNDING = 150, 1.09
-- The search for the oldest item covers this many priorities, from the least urgent one on.
local PRIORITIES_MAX = 32
-- A command takes as long as reading this many bytes.
local COMMAND_COST = 512

local function call(...)
  spent = spent + COMMAND_COST
  return redis.call(...)
end

-- The bytes of `count` items from the rank `first` on.
local function bytes_of(queue, set, first, count, samples)
  local sum, seen, spent_max = 0, 0, spent + SPENT_MAX
  samples = math.min(samples, math.ceil(count / SAMPLE_ITEMS))
  for sample = 1, samples do
    local from, to = math.floor(count * (sample - 1) / samples), math.floor(count * sample / samples)
    from = math.max(from, math.floor((from + to - SAMPLE_ITEMS) / 2))
    for _, member in ipairs(call('ZRANGE', set, first + from, first + math.min(to, from + SAMPLE_ITEMS) - 1)) do
      if spent < spent_max then
        local key = 'q:' .. queue .. SEPARATOR .. sub(member, 12)
        local length = redis.pcall('STRLEN', RECORDS .. key)
        -- The user may lack the permission for STRLEN.
        length = type(length) == 'number' and length or #(load(key) or '')
        sum, seen, spent = sum + length + #key + #member, seen + 1, spent + COMMAND_COST
      end
    end
  end
  return seen > 0 and math.floor(count * (sum / seen * ROUNDING + ITEM_OVERHEAD)) or 0
end

-- The ready member that was put first, or ''. They are sorted by priority, and then by age.
local function oldest_ready(set)
  local oldest = ''
  local function consider(member)
    if member and (oldest == '' or below(sub(member, PRIORITY_LENGTH + 1), sub(oldest, PRIORITY_LENGTH + 1), 7)) then
      oldest = member
    end
  end
  local function at(rank)
    return call('ZRANGE', set, rank, rank)[1]
  end
  local first, last = call('ZCOUNT', set, '-inf', '(0'), call('ZCOUNT', set, '-inf', '0') - 1
  local most_urgent = last >= first and at(first)
  for _ = 1, most_urgent and PRIORITIES_MAX or 0 do
    local priority, low = sub(at(last), 1, PRIORITY_LENGTH), first
    if priority == sub(most_urgent, 1, PRIORITY_LENGTH) then
      break
    end
    while last - low > 1 do
      local middle = math.floor((low + last) / 2)
      if sub(at(middle), 1, PRIORITY_LENGTH) == priority then
        last = middle
      else
        low = middle
      end
    end
    consider(at(last))
    last = low
  end
  consider(most_urgent)
  -- Items whose delay has ended are moved only when they are next.
  consider(between(set, STATE_SIZE, STATE_SIZE + now_ms, 1)[1])
  return oldest
end

-- Answers for the first queues, at least one: {SIZES_OF, [bytes, dead items, oldest ready member or '', …]}.
operations[SIZES] = function(queues, is_thorough)
  local rows = {}
  for _, queue in ipairs(queues) do
    local set, bytes, dead, first = INDEX_OF .. 'q:' .. queue, 0, 0, 0
    local total = call('ZCARD', set)
    for state = READY, BLOCKED do
      local count = first < total and call('ZCOUNT', set, '-inf', text(select(2, scores_of(state)), true)) - first or 0
      bytes = bytes + bytes_of(queue, set, first, count, is_thorough == 1 and 8 or 1)
      first, dead = first + count, state == DEAD and count or dead
    end
    rows[#rows + 1], rows[#rows + 2], rows[#rows + 3] = bytes, dead, is_thorough == 1 and oldest_ready(set) or ''
    if spent >= SPENT_MAX then
      break
    end
  end
  return { SIZES_OF, rows }
end
