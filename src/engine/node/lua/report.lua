-- report and missed: store on this node what daemons know about the other nodes, so that it survives
-- the daemons (`docs/internals/protocol.md#reports` and
-- `docs/internals/design/identity.md#locations-and-nodes-in-use`). read_reports: returns it without a write. inventory:
-- counts what this node has, and lists the daemons that have reported.
--
-- Needs: pack, unpack_all, now_us, list_vid, checkpoints, incarnation, phase, own_list, shut, highest_in_run, key_loss
-- Needs: line, setback, highest, load_clock, range, node, try_nothing, store_moved_node, listed_of
-- Needs: duty_in, enlist, ids_in, is_count, sweep_turns, sweep_idle
-- Changes: measured, refusal, has_jumped, operations

local DAEMONS_KEY, NOTES = '{majorityd}:daemons', '{majorityd}:n:'
-- A daemon that has not reported for this long is forgotten, in milliseconds.
local DAEMON_KEPT = 3600000
-- Maximum number of notes per node. Anti-entropy finds changes that were not noted.
local NOTES_MAX = 100000
-- In the place of a node's index, for the notes about damaged registers (maintenance/damage.rs).
local DAMAGE_NOTES = 255
local SIGHTINGS_MAX = 256
-- Those of two daemons.
local CHECKPOINTS_MAX = 32

-- Returns for each node: when a daemon last reached it (by this node's clock), its incarnation id, and
-- its count of writes. A second list says how many of these writes came after the latest saved batch.
local function seen_in(raw, count)
  local seen, unsaved = unpack_all(raw or pack({}))
  unsaved = unsaved or {}
  for i = 1, math.max(NODES, #seen, count) do
    seen[i], unsaved[i] = seen[i] or { now_us, '', 0 }, unsaved[i] or 0
    seen[i][1] = math.min(seen[i][1], now_us)
  end
  return seen, unsaved
end

-- Stores when this daemon reported, and forgets some that have not reported for long. A daemon that stands
-- by gets the time of its next report, so it counts as running until then.
local function note_daemon(daemon, stands_by)
  local at = math.floor(now_us / 1000)
  redis.call('ZADD', DAEMONS_KEY, string.format('%.0f', at + (stands_by and STANDBY_FOR / 1000 or 0)), daemon)
  local before = string.format('(%.0f', at - DAEMON_KEPT)
  for _, gone in ipairs(range('ZRANGEBYSCORE', DAEMONS_KEY, '-inf', before, 'LIMIT', 0, 10)) do
    redis.call('ZREM', DAEMONS_KEY, gone)
  end
end

-- Stores the time, the latest jump of the clock, and the highest token that a daemon has reported.
local function store_clock(token)
  local stored = load_clock()
  stored[CLOCK_LAST], stored[CLOCK_TOKEN] = now_us, math.max(stored[CLOCK_TOKEN], token)
  redis.call('SET', CLOCK_KEY, pack(stored))
  if has_jumped then
    redis.call('UNLINK', RESCORED_KEY)
    -- Otherwise daemons that have stopped since would seem to run until the clock has caught up.
    local at = string.format('%.0f', math.floor(now_us / 1000))
    for _, daemon in ipairs(range('ZRANGEBYSCORE', DAEMONS_KEY, '(' .. at, '+inf', 'LIMIT', 0, NOTES_MAX)) do
      redis.call('ZADD', DAEMONS_KEY, at, daemon)
    end
    has_jumped = false
  end
  return stored[CLOCK_TOKEN]
end

-- Puts sightings at the end of the stored ones, and drops the oldest. Returns them all.
local function add_sightings(new)
  local raw = redis.call('GET', SIGHTINGS_KEY)
  local all = raw and unpack_all(raw) or {}
  for _, sighting in ipairs(new) do
    for i = #all, 1, -1 do
      if all[i] == sighting then
        table.remove(all, i)
      end
    end
    all[#all + 1] = sighting
    if #all > SIGHTINGS_MAX then
      table.remove(all, 1)
    end
  end
  if #new > 0 then
    redis.call('SET', SIGHTINGS_KEY, pack(all))
  end
  return all
end

-- Commands that calls need, but that a report does not run, or not always.
local function needed_commands()
  local record, set = RECORDS .. 'k:', INDEX_OF .. 'k'
  return {
    { 'MSET', record, '' }, { 'UNLINK', record }, { 'INCR', WRITES_KEY }, { 'ZADD', set, '0', '' },
    { 'ZREM', set, '' }, { 'ZCOUNT', set, '0', '0' }, { 'ZRANGEBYSCORE', set, '0', '0' },
  }
end

-- Finds out whether the server would take the writes of calls, without storing anything. Returns '', or
-- the reason.
local function try_calls()
  -- Embedded nodes have no access rules.
  for _, command in ipairs(redis.acl_check_cmd and needed_commands() or {}) do
    local is_known, is_allowed = pcall(redis.acl_check_cmd, unpack(command))
    if not is_known then
      return 'the command ' .. command[1] .. ' is unknown (rename-command?)'
    elseif not is_allowed then
      return 'the user may not run ' .. command[1] .. ' on ' .. command[2] .. ' (see ACL GETUSER)'
    end
  end
  return try_nothing() or ''
end

-- The answer to a report: {REPORTED, [microseconds since a daemon reached the node, incarnation id, writes,
-- saved writes, number of notes, …], incarnation id kept aside, own writes, phase of the own join, merged records,
-- microseconds since its last progress, sightings, highest reported token, [id of a daemon on duty, …], 1 if
-- daemons may be standing by, why the node may have lost keys or 0, microseconds by which its clock is behind its
-- highest time, number of damaged registers, 1 if the data kept aside is marked as a copy}.
local function reported(seen, unsaved, duty, writes, sightings, token)
  local nodes = {}
  for i = 1, #seen do
    nodes[5 * i - 4], nodes[5 * i - 3], nodes[5 * i - 2] = now_us - seen[i][1], seen[i][2], seen[i][3]
    nodes[5 * i - 1], nodes[5 * i] = seen[i][3] - unsaved[i], duty[DUTY_NOTES][i] or 0
  end
  return {
    REPORTED, nodes, node[NODE_ASIDE], tonumber(writes or 0), phase, node[NODE_MERGED],
    math.max(now_us - node[NODE_MOVED], 0), sightings, token, ids_in(duty), duty[DUTY_STANDBY] > now_us and 1 or 0,
    incarnation == '' and key_loss or 0, math.max(highest, highest_in_run, now_us) - now_us,
    duty[DUTY_DAMAGED] or 0, node[NODE_ASIDE] ~= '' and redis.call('GET', COPY_KEY) == node[NODE_ASIDE] and 1 or 0,
  }
end

-- The daemon's checkpoints, and the stored ones that prove more: it may not have read the last report yet.
local function with_stored(raw)
  local all = { unpack(checkpoints) }
  local _, stored_line, time, stored = pcall(unpack_all, raw or '')
  for i = 1, stored_line == line and is_count(time) and type(stored) == 'table' and #stored or 0, 2 do
    local age, reached, j = stored[i], stored[i + 1], 1
    if is_count(age) and is_count(reached) and #all < 2 * CHECKPOINTS_MAX then
      reached = math.min(reached, time)
      while all[j] and (all[j] < age or all[j + 1] < reached) do
        j = j + 2
      end
      all[j], all[j + 1] = all[j] or age, all[j + 1] or reached
    end
  end
  return all
end

-- report: stores a daemon's report, and returns what is known. `news` has reached (0 or 1), incarnation id,
-- writes and saved writes of each node, or is empty. `missed` has nodes and the keys of registers that they have
-- missed, in turn. `daemon` describes the daemon for other daemons; '' changes nothing. `token`
-- is the daemon's highest token if that is far ahead of the time, otherwise 0. `offer` is empty, or has the
-- id of a daemon that would go on duty, the size of the roster, and 1 if the daemon would otherwise stand by.
--
-- The reports of every second, which have news and no sightings, get no sightings.
operations[REPORT] = function(news, missed, daemon, sightings, token, offer)
  refusal = try_calls()
  local stored = redis.call('MGET', SEEN_KEY, DUTY_KEY, WRITES_KEY, MEASURED_KEY)
  local duty, seen, unsaved = duty_in(stored[2]), seen_in(stored[1], #news / 4)
  for i = 1, #seen do
    local reached, id, writes, saved = unpack(news, 4 * i - 3, 4 * i)
    -- Free indexes are reported as reached, without an id. By another list, a member may have that index.
    if reached == 1 and (id ~= '' or list_vid == own_list) then
      seen[i][1] = now_us
    end
    if id == seen[i][2] then
      writes, saved = math.max(writes, seen[i][3]), math.max(saved, seen[i][3] - unsaved[i])
    end
    if id and id ~= '' then
      seen[i][2], seen[i][3], unsaved[i] = id, writes, writes - saved
    end
  end
  redis.call('SET', SEEN_KEY, pack(seen, unsaved))
  token = store_clock(token)
  if checkpoints then
    measured = pack(line, now_us + setback, with_stored(stored[4]))
  end
  for i = 1, #missed, 2 do
    local notes = NOTES .. missed[i]
    local room = NOTES_MAX - redis.call('ZCARD', notes)
    for j = 1, math.min(#missed[i + 1], room) do
      redis.call('ZADD', notes, 0, missed[i + 1][j])
    end
  end
  for i = 1, #seen do
    duty[DUTY_NOTES][i] = redis.call('ZCARD', NOTES .. i - 1)
  end
  duty[DUTY_DAMAGED] = redis.call('ZCARD', NOTES .. DAMAGE_NOTES)
  local is_on_duty = #offer > 0 and enlist(duty, offer[1], offer[2])
  local stands_by = not is_on_duty and offer[3] == 1
  if stands_by then
    duty[DUTY_STANDBY] = now_us + STANDBY_FOR
  end
  if is_on_duty or stands_by then
    redis.call('SET', DUTY_KEY, pack(duty))
  end
  pcall(sweep_turns)
  pcall(sweep_idle)
  if daemon ~= '' then
    note_daemon(daemon, stands_by)
  end
  -- If the clock was set back, the time of the last progress starts again. Otherwise a join that has
  -- stopped would look active until the clock has caught up.
  if node[NODE_MOVED] > now_us then
    store_moved_node()
  end
  sightings = (#news == 0 or #sightings > 0) and add_sightings(sightings) or {}
  return reported(seen, unsaved, duty, stored[3], sightings, token)
end

-- read_reports: answers like a report without sightings, and stores nothing. The numbers of notes are those
-- that the daemons on duty saw last. With `is_gated` 1, the gate applies.
operations[READ_REPORTS] = function(is_gated)
  if is_gated == 1 and shut then
    return shut
  end
  local stored = redis.call('MGET', SEEN_KEY, DUTY_KEY, WRITES_KEY, CLOCK_KEY)
  local token = stored[4] and unpack_all(stored[4])[CLOCK_TOKEN] or 0
  local seen, unsaved = seen_in(stored[1], 0)
  return reported(seen, unsaved, duty_in(stored[2]), stored[3], {}, token)
end

-- missed: returns up to `limit` keys of registers that a node has missed, and deletes the notes of
-- those that were repaired.
operations[MISSED] = function(missing, repaired, limit, from)
  for _, key in ipairs(repaired) do
    redis.call('ZREM', NOTES .. missing, key)
  end
  local first = from % math.max(redis.call('ZCARD', NOTES .. missing) - limit + 1, 1)
  return { NAMES, limit > 0 and range('ZRANGE', NOTES .. missing, first, first + limit - 1) or {} }
end

-- inventory: counts the names in this node's index, and lists the `limit` daemons that reported last.
--
-- Answers: {INVENTORY_OF, locks, keys, queues, daemons, [daemon, milliseconds since its report, …]}.
operations[INVENTORY] = function(limit)
  -- Large indexes are estimated from a random part of their names.
  local function size(kind)
    local names = range('ZRANDMEMBER', INDEX_OF .. kind, EXAMINED_MAX)
    local listed, examined = listed_of(kind, names)
    local share = #listed / math.max(examined, 1)
    return math.floor(redis.call('ZCARD', INDEX_OF .. kind) * share + 0.5)
  end
  local count = redis.call('ZCARD', DAEMONS_KEY)
  local rows = redis.call('ZRANGE', DAEMONS_KEY, math.max(count - limit, 0), count, 'WITHSCORES')
  for i = 2, #rows, 2 do
    rows[i] = math.max(math.floor(now_us / 1000) - rows[i], 0)
  end
  return { INVENTORY_OF, size('l'), size('k'), size('c'), count, rows }
end
