-- The scores of records in the indexes. Pure.
--
-- Needs: byte
-- Offers: score_at, wait_of, second_after

-- An item is in its queue's set all the time, and its score says in which state it is: 0 if it is
-- ready, otherwise STATE_SIZE for each state after that, plus the time when it is due, in
-- milliseconds. So a change of state is one command. The members begin with priority and time of the
-- put, so ready items are in the order of the queue.
--
-- Returns the score of an item in this state since a moment, for `due` milliseconds; 0 for ever. For a
-- blocked item, `due` is no time: it keeps the items of a group together.
function score_at(state, due, since_us)
  if due > 0 and state ~= BLOCKED then
    -- Rounded up, so that the time is over by this node's clock when the item is due.
    due = due + math.floor(since_us / 1000) + 1
  end
  return string.format('%.0f', (state - READY) * STATE_SIZE + due)
end

-- The due index has the keys of records that expire or say nothing, scored by a second of this node's clock
-- (due.lua). A write only makes an entry earlier, so a register that is in use seldom moves there.
--
-- Returns for how many seconds after its first stamp a record is not due, or nil if it never is; and whether it is
-- listed. Listed records of other kinds stay long after their guards, so they are left to the comparison.
--
-- If the writer of a free lock or a done item `notes_garbage`, it gets time to remove the record first. The third
-- result then says that the entry must also move to a later time.
function wait_of(kind, record, notes_garbage)
  local state, a, b, c, d, e = byte(record, STATE, STAMPS - 1)
  local guard = (((a * 256 + b) * 256 + c) * 256 + d) * 256 + e
  state = state % LIST_FLAG
  if state == 0 or state == DONE or state ~= LISTED and kind ~= 'q' then
    if notes_garbage and (kind == 'l' or kind == 'q') then
      return math.max(guard / 1000, FORGET_LAG) + LEFT_TO_WRITER, false, true
    end
    return guard > 0 and guard / 1000 or FORGET_LAG, false
  end
  return guard > 0 and (kind == 'q' or kind == 'l' or kind == 'k') and guard / 1000 or nil, true
end

-- The score in the due index for `wait` seconds after a moment, rounded up.
function second_after(us, wait)
  return math.floor(us / 1000000) + 1 + (wait > 0 and math.ceil(wait) or 0)
end
