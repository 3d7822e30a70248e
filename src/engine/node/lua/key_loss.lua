-- Decides whether a server may have deleted keys by itself: by eviction, or for a slot that was partly migrated
-- (`docs/internals/design/data-loss.md#eviction-detection`). Pure.
--
-- Offers: loss_between

-- Returns the number of a KeyLoss, or false. `was` and `new` are statistics, as in keyspace.rs.
function loss_between(was, new)
  local loss = false
  if was[STATS_RUN] ~= new[STATS_RUN] then
    -- A restart has reset the counts. The server may have evicted or migrated keys until its end.
    loss = (was[STATS_POLICY] == 'allkeys' or new[STATS_MIGRATED] ~= false) and LOSS_RESTARTED
    was = { [STATS_EVICTED] = 0, [STATS_CHANGES] = 0, [STATS_POLICY] = '' }
  elseif new[STATS_RESET] > was[STATS_RESET] or new[STATS_COMMANDS] < was[STATS_COMMANDS]
    or new[STATS_EVICTED] < was[STATS_EVICTED] or new[STATS_CHANGES] < was[STATS_CHANGES] then
    -- However recent the last look was, a policy that evicts may have come and gone since.
    loss = LOSS_RESET
  end
  -- A volatile policy evicts only keys with a TTL, which are those of other programs. It must have been
  -- the only one that evicts. Two changes are enough for another one to come and go.
  local changes_max = was[STATS_POLICY] == '' and 0 or 1
  local is_harmless = (new[STATS_POLICY] == 'volatile' or was[STATS_POLICY] == 'volatile')
    and new[STATS_POLICY] ~= 'allkeys' and was[STATS_POLICY] ~= 'allkeys'
    and new[STATS_CHANGES] - was[STATS_CHANGES] <= changes_max
  if new[STATS_EVICTED] > was[STATS_EVICTED] and not is_harmless then
    return LOSS_EVICTED
  end
  return (new[STATS_MIGRATED] or 0) > (was[STATS_MIGRATED] or 0) and LOSS_MIGRATED or loss
end
