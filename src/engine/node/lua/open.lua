-- Takes the arguments apart, and reads the time and the first keys.
--
-- KEYS: the node record, then the registers of the first part.
-- ARGV[1]: MessagePack values, which wire/encode.rs describes. Those from `notes_garbage` on may be missing.
-- ARGV[2]: the codes of the operations on registers, one byte each. Their arguments follow, then one
-- argument for each other operation.
--
-- Offers: byte, sub, find, pack, unpack_all, head_of, now_us, now, codes, has_others, raws
-- Offers: list_vid, lowest_token, is_saved, wakes, places, reminders, known_id, known_writes, older_id, older_writes
-- Offers: notes_garbage, seen_line, seen_era, lowest_time, inherits, is_vague, seen_doubt, seen_stored, checkpoints

byte, sub, find, pack, unpack_all = string.byte, string.sub, string.find, cmsgpack.pack, cmsgpack.unpack

list_vid, lowest_token, is_saved, wakes, places, reminders, notes_garbage,
  seen_line, seen_era, lowest_time, inherits, is_vague, seen_doubt, seen_stored, checkpoints,
  known_id, known_writes, older_id, older_writes = unpack_all(ARGV[1])
if reminders == nil then
  error('the batch is incomplete')
end
codes = { byte(ARGV[2], 1, -1) }
has_others = #ARGV > #codes + 2

-- The node's own keys, then the records of the first registers.
raws = redis.call(
  'MGET', NODE_KEY, MEMBERS_KEY, FLOOR_KEY, WRITES_KEY, TIME_KEY, STATS_KEY,
  unpack(KEYS, 2, #codes < FEW and #codes + 1 or FEW + 1)
)

-- This node's clock in microseconds: as a number, and as 8 bytes. It stands still while the script runs.
local time = redis.call('TIME')
-- MessagePack would need fewer bytes for the first 71 minutes of 1970.
now_us = math.max(time[1] * 1000000 + time[2], 2 ^ 32)
now = sub(pack(now_us), 2)

-- The 8 bytes from `at` on as a number: exact for a token or a time. It creates no strings, so it is several
-- times as fast as number_in.
function head_of(bytes, at)
  local a, b, c, d, e, f, g, h = byte(bytes, at, at + 7)
  return ((((((a * 256 + b) * 256 + c) * 256 + d) * 256 + e) * 256 + f) * 256 + g) * 256 + h
end
