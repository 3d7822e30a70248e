-- Runs a batch of operations. script.rs explains `include`, the first lines of each file, and the constants.
--
-- A batch begins with operations on registers, each on another one. They get by with few reads and one
-- write for the whole batch. All other operations follow, one after another.
--
-- Lua makes each function and table anew for each batch, which costs more than most commands do. So a file is
-- included only where a batch needs it, and the files of the usual batch have few of both.
--
-- Needs: is_calm, is_done, has_others

include('open')
include('gate')
include('statistics')
if not is_calm then
  include('key_loss')
  include('lost_keys')
end
include('clock')
include('scores')
include('quick')
include('quick_write')
if not is_done then
  include('record')
  include('jumps')
  include('index')
  include('registers')
  include('wake_ups')
  include('announce')
  include('hints')
  include('bulk')
  if has_others then
    include('records')
    include('others')
    include('join')
    include('maintenance')
    include('ages')
    include('duty')
    include('turns')
    include('queue_scores')
    include('idle')
    include('report')
    include('queue_timers')
    include('claim')
    include('census')
    include('sizes')
    include('reminders')
    include('due')
    include('run')
  end
end
include('answers')
