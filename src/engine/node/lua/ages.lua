-- ages and backdate: how a node that got a stamp late learns how old it is
-- (`docs/internals/design/clocks.md#timers-keep-their-age`).
--
-- Needs: sub, head_of, now_us, stamps_in, time_of, is_damaged, time_bytes, time_now, times_now, visit_records, rewrite
-- Changes: operations

-- ages: returns records without their values. The answer may cover only the first keys, but at least
-- one, if their records are large. A recovery passes its ballot, as for page.
--
-- Answers: {AGES_OF, [false or the record's beginning with the names of its stamps and their times, …]}.
operations[AGES] = function(_, keys)
  local rows = {}
  visit_records(keys, RECORDS, function(i, record)
    rows[i] = false
    if record and not is_damaged(record) then
      local count, at = stamps_in(record)
      local names_end, times_at = at + NAME_LENGTH * count - 1, #record + 1 - TIME_LENGTH * count
      rows[i] = names_end < times_at and sub(record, 1, names_end) .. times_now(sub(record, times_at))
    end
  end)
  return { AGES_OF, rows }
end

-- backdate: makes stamps older. `rows` has keys, each followed by an array with names of stamps and their
-- ages in milliseconds, in turn. The daemon must know that each stamp has at least this age. That is true
-- under any member list, so the gate is ignored.
--
-- Answers: ACCEPTED, also for stamps that are older already, or that the node does not have. If records are
-- large, {PARTLY, number of rows that are done}.
operations[BACKDATE] = function(rows)
  return (rewrite(rows, function(record, ages)
    for i = 1, record and #ages or 0, 2 do
      local at, since = time_of(record, ages[i]), now_us - ages[i + 1] * 1000
      if at and since < head_of(time_now(sub(record, at, at + TIME_LENGTH - 1)), 1) then
        record = sub(record, 1, at - 1) .. time_bytes(since) .. sub(record, at + TIME_LENGTH)
      end
    end
    return record
  end))
end
