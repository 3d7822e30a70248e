-- Reads all statistics anew. If the server may have lost keys, the node loses its incarnation id.
--
-- Needs: sub, find, pack, unpack_all, now_us, raws, raw_node, run, incarnation, aside, info
-- Needs: forget_incarnation, count_in, loss_between
-- Changes: highest_in_run, key_loss, new_stats, saves_stats

local node = unpack_all(raw_node)
local stats = node[NODE_STATS]
-- The statistics in the node record may have been renewed after an eviction that was not reported. So they count
-- only if the key of the statistics has none of the same run.
local _, own_stats = pcall(unpack_all, raws[RAW_STATS] or '')
if type(own_stats) == 'table' and #own_stats == STATS_LOSS and stats and own_stats[STATS_RUN] == stats[STATS_RUN] then
  stats = own_stats
end

local all = info .. redis.call('INFO', 'memory', 'commandstats', 'cluster')
local run_id = sub(run, 1, RUN_ID_LENGTH)
local policy = string.match(all, '^maxmemory_policy:(%l+)', find(all, 'maxmemory_policy:', 1, true)) or ''
-- Outside cluster mode, MIGRATE moves only the keys that its caller names. Keys arrive by RESTORE-ASKING.
local migrated = count_in(all, 'cluster_enabled:') == 1
  and count_in(all, 'cmdstat_migrate:calls=') + count_in(all, 'cmdstat_restore-asking:calls=')
highest_in_run = math.max(now_us, stats and stats[STATS_RUN] == run_id and stats[STATS_HIGHEST] or 0)
key_loss = incarnation == '' and stats and stats[STATS_LOSS] or 0
new_stats = {
  run_id, now_us, count_in(all, 'evicted_keys:'), migrated, count_in(all, 'cmdstat_config|set:calls='),
  count_in(all, 'total_commands_processed:'), policy, count_in(all, 'cmdstat_config|resetstat:calls='),
  highest_in_run, key_loss,
}

local loss = stats and loss_between(stats, new_stats)
if loss and (incarnation ~= '' or aside ~= '') then
  new_stats[STATS_LOSS] = loss
  node[NODE_STATS] = { unpack(new_stats, 1, STATS_RESET) }
  forget_incarnation(node)
  redis.pcall('SET', STATS_KEY, pack(new_stats))
  return pack({ BATCH_LOST_KEYS })
end

-- After a restart, the disk must show that statistics were kept, and the policy.
saves_stats = not stats or stats[STATS_POLICY] ~= policy
