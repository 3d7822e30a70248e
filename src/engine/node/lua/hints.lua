-- Tells the daemons that an accept names. If that fails, the operation still succeeds.
--
-- Needs: sub
-- Offers: wake

-- Notifies these daemons, whose ids are separated by spaces.
function wake(key, daemons)
  for daemon in string.gmatch(daemons, '%S+') do
    redis.pcall('PUBLISH', DAEMON_CHANNELS .. daemon, sub(key, KIND_AT))
  end
end
