-- The roster: the few daemons that look after the cluster while the others stand by
-- (`docs/internals/design/maintenance.md#duty-and-standby`). report.lua uses it.
--
-- Needs: unpack_all, now_us
-- Offers: duty_in, enlist, ids_in

-- A daemon leaves the roster if it has not reported for this long, in microseconds.
local DUTY_KEPT = 3000000

-- Decodes the stored array, without the daemons that have left the roster.
function duty_in(raw)
  local duty, roster = raw and unpack_all(raw) or { 0, {}, {} }, {}
  for _, entry in ipairs(duty[DUTY_ROSTER]) do
    if math.abs(now_us - entry[2]) < DUTY_KEPT then
      roster[#roster + 1] = entry
    end
  end
  duty[DUTY_STANDBY], duty[DUTY_ROSTER] = math.min(duty[DUTY_STANDBY], now_us + STANDBY_FOR), roster
  return duty
end

-- Keeps a daemon on the roster, or adds it if the roster has fewer than `size`. Returns whether it is on it.
function enlist(duty, id, size)
  local roster = duty[DUTY_ROSTER]
  for i = 1, math.max(#roster, size) do
    if not roster[i] or roster[i][1] == id then
      roster[i] = { id, now_us }
      return true
    end
  end
  return false
end

-- The ids of the daemons on the roster.
function ids_in(duty)
  local ids = {}
  for i, entry in ipairs(duty[DUTY_ROSTER]) do
    ids[i] = entry[1]
  end
  return ids
end
