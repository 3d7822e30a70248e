-- backdate: how a node that got a stamp late learns how old it is
-- (`docs/internals/design/clocks.md#timers-keep-their-age`).
--
-- Needs: sub, head_of, now_us, time_of, time_bytes, time_now, rewrite
-- Changes: operations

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
