-- Runs the other operations.
--
-- Needs: unpack_all, codes, list_vid, incarnation, phase, own_list, closed, is_full, drop_index_changes
-- Needs: operations, try_nothing, is_current, on_late_register
-- Changes: shut, spent, answers, refusal

-- Whether an operation ignores the gate, because it has its own checks, or needs none.
local IS_UNGATED = {
  [FOUND] = true, [BEGIN_JOIN] = true, [MERGE] = true, [END_JOIN] = true, [REPORT] = true, [BACKDATE] = true,
  [READ_REPORTS] = true, [DISCARD] = true, [LACKING] = true, [TURN] = true,
}
-- Each kind of operation may spend SPENT_MAX, so that a flood of lists holds up no claim. This many kinds may do so.
local KINDS_MAX = 4

-- Operations on registers are one kind, with those of the first part.
local spent_by, exhausted, kind = { [READ] = spent }, 0, READ

local function run_one(code, ...)
  kind = code < LIST and READ or code
  spent = spent_by[kind] or 0
  if code < LIST then
    return on_late_register(code, ...)
  end
  local recovery = code == PAGE and (...) or ''
  if recovery ~= '' then
    if not is_current(recovery) then
      return GATED
    end
  elseif shut and not IS_UNGATED[code] then
    return shut
  end
  if spent >= SPENT_MAX or exhausted >= KINDS_MAX then
    return POSTPONED
  end
  return operations[code](...)
end

if is_full == nil and not refusal then
  refusal = try_nothing() or false
end
for i = #codes + 3, #ARGV do
  local has_run, answer = pcall(run_one, unpack_all(ARGV[i]))
  if not has_run then
    answer = { FAILED, tostring(type(answer) == 'table' and answer.err or answer) }
    drop_index_changes()
  end
  if spent >= SPENT_MAX and (spent_by[kind] or 0) < SPENT_MAX then
    exhausted = exhausted + 1
  end
  spent_by[kind] = spent
  answers[#answers + 1] = answer
  shut = closed(own_list, list_vid, incarnation, phase)
end
