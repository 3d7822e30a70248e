-- Reads the scores in the index of a queue (keyspace.rs).
--
-- Needs: byte, sub, now_us, number_in, range, load_clock
-- Offers: now_ms, mark_score, mark_owner, scores_of, text, between, has_late_scores, first_due

now_ms = math.floor(now_us / 1000)

-- A claimed item is marked for a moment, which hides it from other claims. The score of a marked
-- item is below 0: the time when the mark ends, in milliseconds since the token epoch, times 4,096,
-- plus 12 bits of the id of the daemon, minus 2^53. A clock before 2024 or after 2093 is out of this
-- range, and would give the score of a state. So the time wraps around.
function mark_score(ms)
  return (ms - TOKEN_EPOCH_MS) % 2 ^ 41 * TOKENS_PER_MS - 2 ^ 53
end

-- Those 12 bits for the daemon of a ballot.
function mark_owner(ballot)
  return byte(ballot, 15) % 16 * 256 + byte(ballot, 16)
end

-- The scores of a state: from the first up to the second, which does not belong to it.
function scores_of(state)
  return (state - READY) * STATE_SIZE, (state - READY + 1) * STATE_SIZE
end

function text(number, is_excluded)
  return string.format(is_excluded and '(%.0f' or '%.0f', number)
end

-- Returns members and scores between two scores, the second excluded.
function between(set, from, to, most)
  return range('ZRANGEBYSCORE', set, text(from), text(to, true), 'WITHSCORES', 'LIMIT', 0, most)
end

-- Whether this node's clock has gone back, and has not caught up yet. Delays and leases then end before their scores.
function has_late_scores()
  local _, from, to, edge, _, ahead = unpack(load_clock())
  return now_us <= math.max(from > to and edge or 0, ahead or 0)
end

-- The time in milliseconds from which on a claim gets an item; math.huge if the queue has none. For a ready item that
-- is the time of its put. A time that is far ahead comes from a wrong clock, and counts as long ago.
function first_due(queue)
  local set, due, from = INDEX_OF .. 'q:' .. queue, math.huge, -2 ^ 53
  while true do
    local member, score = unpack(between(set, from, (scores_of(DEAD)), 1))
    if not member then
      return due
    end
    score = tonumber(score)
    local at = score % STATE_SIZE
    from = score - at + STATE_SIZE
    if score < 0 then
      local left = math.floor((score - mark_score(now_ms)) / TOKENS_PER_MS)
      at, from = left > MARK_MAX and 0 or now_ms + left, 0
    elseif score < STATE_SIZE then
      local put = TOKEN_EPOCH_MS + number_in(sub(member, PRIORITY_LENGTH + 1, 11)) / TOKENS_PER_MS
      at = put > now_ms + OVERDUE_AFTER and 0 or math.min(put, now_ms)
    end
    due = math.min(due, at)
  end
end
