-- accept, prepare and read: the operations on one register (`docs/internals/protocol.md#registers`). Each
-- gets the key and its record, or false if there is none, and returns the answer, and the record to store if
-- it changes.
--
-- Needs: byte, sub, head_of, now_us, now, floor, below, guard_of, stamps_in, time_of, is_damaged
-- Needs: after_jump, time_now, record_now, move
-- Offers: times_of, is_guarded, on_register

-- Whether a ballot for a key without a record must be refused. Only the token is compared, so that
-- no token is used twice.
local function is_forgotten(ballot)
  return not below(floor, ballot, 8)
end

-- Returns the times since when this node has held the stamps of a new record: as in the old record
-- if that has the stamp, otherwise now (`docs/internals/protocol.md#expiry`).
function times_of(record, was)
  local count, at = stamps_in(record)
  if not was or count == 0 then
    return string.rep(now, count)
  end
  local times = {}
  for i = 1, count do
    local since = time_of(was, sub(record, at + NAME_LENGTH * (i - 1), at + NAME_LENGTH * i - 1))
    times[i] = now
    if since then
      times[i] = time_now(sub(was, since, since + TIME_LENGTH - 1))
    end
  end
  return table.concat(times)
end

-- accept: stores a value under a ballot. The argument is the new record without its times. It
-- contains the next promise, too.
--
-- Answers: ACCEPTED, also if repeated; or {CONFLICT, promise}.
local function accept(code, key, raw, record)
  local ballot = sub(record, BALLOT, 32)
  if raw then
    if sub(raw, BALLOT, 32) == ballot and byte(raw, STATE) < COPIED then
      return ACCEPTED
    end
    if sub(raw, 1, 16) ~= ballot and below(ballot, raw, 16) then
      return { CONFLICT, sub(raw, 1, 16) }
    end
  elseif is_forgotten(ballot) then
    return { CONFLICT, floor }
  end
  local stamps, times = code % OF_ITEM, ''
  if stamps == ONE_NEW_STAMP then
    times = now
  elseif stamps == OTHER_STAMPS then
    times = times_of(record, raw)
  end
  move(key, raw, record, times)
  return ACCEPTED, record .. times
end

-- Whether a record's guard has not expired yet, by this node's clock. A guard of exactly its length
-- has not expired, hence <=. A time from the future guards nothing, so that a promise corrects it.
function is_guarded(record)
  local guard, count = guard_of(record), stamps_in(record)
  if guard == 0 or count == 0 then
    return false
  end
  local first = #record + 1 - TIME_LENGTH * count
  local since = after_jump(sub(record, first, first + TIME_LENGTH - 1))
  return since ~= nil and now_us - head_of(since, 1) <= guard * 1000
end

-- prepare: promises to refuse lower ballots. The argument is the ballot.
--
-- Answers: {PROMISED, record, floor}, also if repeated; {HELD, record} without a promise, if the
-- prepare is soft and the record is guarded; or {CONFLICT, promise}.
local function prepare(raw, ballot, is_soft)
  if not raw then
    if is_forgotten(ballot) then
      return { CONFLICT, floor }
    end
    local bare = ballot .. NO_VALUE
    return { PROMISED, bare, floor }, bare
  end
  if is_soft and is_guarded(raw) then
    return { HELD, record_now(raw) }
  end
  -- Only tokens are compared, so two daemons with the same token never both get a quorum of
  -- promises. Fencing tokens are therefore unique.
  if below(raw, ballot, 8) then
    local promised = ballot .. sub(record_now(raw), BALLOT)
    return { PROMISED, promised, floor }, promised
  end
  if sub(raw, 1, 16) == ballot then
    return { PROMISED, raw, floor }
  end
  return { CONFLICT, sub(raw, 1, 16) }
end

-- Runs one operation on a register. A damaged record does not show what was promised, so nothing may
-- be done with it.
function on_register(code, key, raw, argument)
  if is_damaged(raw) then
    return { DAMAGED, 'its format is unknown, or its promise is impossible' }
  end
  if code == READ then
    return { RECORD, raw and record_now(raw) }
  end
  if code >= ACCEPT then
    return accept(code, key, raw, argument)
  end
  return prepare(raw, argument, code == SOFT_PREPARE)
end
