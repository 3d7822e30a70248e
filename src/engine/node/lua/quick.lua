-- Reads the records of the first part, and decides the usual operations: an accept that the node has promised, the
-- first accept of an item, and a higher prepare of a register without stamps. The others are `left` to registers.lua,
-- which decides the same for these. Nothing is written yet.
--
-- Needs: byte, sub, head_of, now_us, now, codes, lowest_token, places, reminders, notes_garbage, shut
-- Needs: score_at, wait_of, second_after
-- Changes: raws
-- Offers: floor, spent, answers, changes, left, additions, dues, news

-- The highest promise of any deleted record. It keeps late messages from bringing deleted records
-- back (`docs/internals/protocol.md#garbage-collection`).
floor = raws[RAW_FLOOR] ~= '' and raws[RAW_FLOOR] or ZERO
local floor_token = head_of(floor, 1)

-- The bytes of records that the batch has read (records.lua).
spent = 0
-- `changes` has keys and records to write.
answers, changes = {}, {}
-- Each is false until it has an entry: the positions of the operations that are left; scores and members for each
-- set of the index; arguments of ZADD for the due index; the positions of accepts that are announced.
left, additions, dues, news = false, false, false, false

local loaded, last_wait, last_second = FEW, nil, nil
for i = 1, #codes do
  local code, key, argument = codes[i], KEYS[i + 1], ARGV[i + 2]
  if i > loaded then
    local count = spent >= SPENT_MAX and 1 or spent > loaded * LARGE and FEW or math.min(2 * loaded, CHUNK)
    loaded = math.min(loaded + count, #codes)
    -- An error means that the user lacks the permission, or that the value has another type.
    local length = count == 1 and redis.pcall('STRLEN', key)
    if type(length) ~= 'number' or length <= LARGE then
      for j, raw in ipairs(redis.call('MGET', unpack(KEYS, i + 1, loaded + 1))) do
        raws[RAW_STATS + i + j - 1] = raw
      end
    end
  end
  -- False if there is no record, and nil if it was not read.
  local raw = raws[RAW_STATS + i]
  local is_postponed = raw == nil or raw and code < ACCEPT and spent >= SPENT_MAX and #raw > LARGE
  spent = spent + (raw and #raw or 0)

  local is_item, stamps = code % ANNOUNCED >= OF_ITEM, code % OF_ITEM
  local is_usual_accept, is_usual_prepare, old_state = false, false, 0
  -- A stamp that the old record has must keep its time.
  if code >= ACCEPT and stamps ~= OTHER_STAMPS then
    if raw and #raw >= REST - 1 then
      old_state = byte(raw, STATE) % LIST_FLAG
      local is_promised = sub(raw, 1, 16) == sub(argument, BALLOT, VERSION - 1)
      local leaves_no_entry = not is_item or old_state == 0
        or old_state ~= DELAYED and sub(raw, REST, REST + 10) == sub(argument, REST, REST + 10)
      is_usual_accept = is_promised and leaves_no_entry
    else
      -- No deleted record can have had a ballot of this batch.
      is_usual_accept = raw == false and is_item and floor_token < lowest_token
    end
  elseif code == PREPARE or code == SOFT_PREPARE then
    if not raw then
      is_usual_prepare = floor_token < head_of(argument, 1)
    elseif byte(raw, VERSION) == FORMAT and sub(raw, STAMPS, REST - 1) == '\0\0' then
      local promise = head_of(raw, 1)
      is_usual_prepare = head_of(raw, BALLOT) <= promise and promise < head_of(argument, 1)
    end
  end

  if shut then
    answers[i] = shut
  elseif is_postponed then
    answers[i] = POSTPONED
  elseif is_usual_accept then
    answers[i] = ACCEPTED
    changes[#changes + 1] = key
    changes[#changes + 1] = stamps == ONE_NEW_STAMP and argument .. now or argument
    -- With the same state and guard as before, the record has its entries already.
    if not raw or sub(raw, STATE, STAMPS - 1) ~= sub(argument, STATE, STAMPS - 1) then
      local kind = sub(key, KIND_AT, KIND_AT)
      local wait, _, is_exact = wait_of(kind, argument, notes_garbage)
      if wait then
        if wait ~= last_wait then
          last_wait, last_second = wait, tostring(second_after(now_us, wait))
        end
        local rows
        if is_exact then
          additions = additions or {}
          rows = additions[DUE_KEY] or {}
          additions[DUE_KEY] = rows
        else
          dues = dues or { 'LT' }
          rows = dues
        end
        rows[#rows + 1], rows[#rows + 2] = last_second, sub(key, KIND_AT)
      end
      if old_state == 0 and not is_item then
        additions = additions or {}
        local members = additions[INDEX_OF .. kind] or {}
        members[#members + 1], members[#members + 2] = '0', sub(key, NAME_AT)
        additions[INDEX_OF .. kind] = members
      end
    end
    if code >= ACCEPT + ANNOUNCED and not is_item then
      news = news or {}
      news[#news + 1] = i
    end
  elseif is_usual_prepare then
    local promised = argument .. (raw and sub(raw, BALLOT) or NO_VALUE)
    answers[i] = { PROMISED, promised, floor }
    changes[#changes + 1], changes[#changes + 2] = key, promised
  else
    left = left or {}
    left[#left + 1] = i
  end
end

-- The index of each queue: `places` has the members of the items, and their states with the time until
-- they end (wire/places.rs).
for p = 1, places and #places or 0, 3 do
  local classes, items, scores = places[p + 1], places[p + 2], {}
  local members, count, announced = {}, 0, nil
  for c = 1, #classes, 2 do
    scores[c] = score_at(classes[c], classes[c + 1], now_us)
  end
  for j = 1, #items, 3 do
    local i = items[j]
    if answers[i] == ACCEPTED then
      members[count + 1], members[count + 2] = scores[items[j + 1]], items[j + 2]
      count = count + 2
      announced = announced or codes[i] >= ACCEPT + ANNOUNCED and i
    end
  end
  if count > 0 then
    additions = additions or {}
    additions[INDEX_OF .. 'q:' .. places[p]] = members
  end
  if announced then
    news = news or {}
    news[#news + 1] = announced
  end
end

-- Reminders are written together with the records. One for an accept that is refused does no harm.
if reminders and not shut then
  local rows, due = {}, string.format('%.0f', math.floor(now_us / 1000) + REMIND_AFTER)
  for j = 1, #reminders do
    rows[2 * j - 1], rows[2 * j] = due, reminders[j]
  end
  additions = additions or {}
  additions[REMINDERS_KEY] = rows
end
