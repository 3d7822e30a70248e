-- What the daemons need to know about a server that exceeds its maxmemory (admission.rs).
--
-- Needs: count_in
-- Offers: excess

local keys = INDEX_OF .. 'k'

-- The number of keys before this name. ZLEXCOUNT would need another permission.
local function keys_before(name)
  local first = redis.call('ZRANGEBYLEX', keys, '[' .. name, '+', 'LIMIT', 0, 1)[1]
  return first and redis.call('ZRANK', keys, first) or redis.call('ZCARD', keys)
end

local is_known, found = pcall(function()
  local memory = redis.call('INFO', 'memory')
  return {
    math.max(count_in(memory, '\nused_memory:') - count_in(memory, '\nmem_not_counted_for_evict:'), 0),
    count_in(memory, '\nmaxmemory:'),
    redis.call('ZCARD', INDEX_OF .. 'l'),
    keys_before(ONCE_PREFIX .. '\255') - keys_before(ONCE_PREFIX),
  }
end)
excess = is_known and found or { 0, 0, 0, 0 }
