-- Reads many records or entries of an index, at a bounded cost.
--
-- Redis runs nothing else during a script, and Lua copies and hashes each byte that it reads. A hundred lists of keys
-- with 1 MB each would stop the server for seconds, and every lease would be lost. So a batch counts what it has
-- `spent`. From SPENT_MAX on, it postpones large registers (quick.lua) and further operations of the same kind
-- (run.lua). An operation on many records ends after SPENT_MAX bytes, and its answer says how far it has come.
--
-- Needs: times_in, is_damaged, move, write_index
-- Changes: spent, wrote
-- Offers: load, range, column_of, visit_records, rewrite

-- Handling a small record or an entry of an index takes as long as reading this many bytes.
local ENTRY_COST = 128
-- The number of records that one command writes.
local WRITTEN_MAX = 256

-- Returns the record of a register, or false if there is none. As everywhere, a value of another type
-- does not count.
function load(key)
  local record = redis.call('MGET', RECORDS .. key)[1]
  spent = spent + ENTRY_COST + (record and #record or 0)
  return record
end

-- Runs a command that returns entries of an index.
function range(...)
  local rows = redis.call(...)
  spent = spent + ENTRY_COST * #rows
  return rows
end

-- The first value of each row, in a list whose rows have `width` values.
function column_of(rows, width)
  local column = {}
  for i = 1, #rows / width do
    column[i] = rows[width * (i - 1) + 1]
  end
  return column
end

-- Reads the records whose full keys are `prefix` and one of `names`. Calls `visit` with the position, the record or
-- false, and the full key: at least once, and no more once the records have `bytes_max`, or `visit` returns true.
-- Returns the number of calls. Without a prefix, the names are full keys.
function visit_records(names, prefix, visit, bytes_max)
  local count, visited, bytes = #names, 0, 0
  while visited < count do
    local keys = {}
    for i = 1, math.min(count - visited, bytes < visited * LARGE and math.min(2 * visited, CHUNK) or FEW) do
      keys[i] = prefix and prefix .. names[visited + i] or names[visited + i]
    end
    local records, has_ended = redis.call('MGET', unpack(keys)), false
    for i = 1, #keys do
      local record = records[i]
      local length = record and #record or 0
      spent = spent + ENTRY_COST + length
      if not has_ended then
        visited, bytes = visited + 1, bytes + length
        has_ended = visit(visited, record, keys[i]) or bytes >= (bytes_max or SPENT_MAX)
      end
    end
    if has_ended then
      break
    end
  end
  return visited
end

-- Changes records. `rows` has keys, each followed by an argument. `change` gets the record, or false, and the
-- argument, and returns the record to store. Damaged records stay as they are.
--
-- Returns ACCEPTED, or {PARTLY, number of rows that are done}; and that number.
function rewrite(rows, change)
  -- A key may come twice.
  local latest, changed = {}, {}
  local function write()
    redis.call('MSET', unpack(changed))
    changed, wrote = {}, true
    write_index()
  end
  local count = visit_records(column_of(rows, 2), RECORDS, function(i, was, key)
    was = latest[key] or was
    local record = is_damaged(was) and was or change(was, rows[2 * i])
    if record ~= was then
      changed[#changed + 1], changed[#changed + 2], latest[key] = key, record, record
      if not is_damaged(record) then
        move(key, was, record, times_in(record))
      end
      if #changed == 2 * WRITTEN_MAX then
        write()
      end
    end
  end)
  if #changed > 0 then
    write()
  end
  return count == #rows / 2 and ACCEPTED or { PARTLY, count }, count
end
