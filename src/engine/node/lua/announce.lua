-- Publishes a change to the daemons that watch it (`docs/internals/design/hints.md#channels`). These are hints: if they
-- fail, the operation still succeeds.
--
-- Needs: sub, find, subscribers, daemon_of, call_idle
-- Offers: announce

-- What the batch has announced, and the channels of prefixes that turned out to have no subscriber.
local announced, unheard = {}, {}

local function publish_to_prefixes(name, message)
  local length = 0
  for _ = 0, PREFIX_DEPTH_MAX do
    local prefix = sub(name, 1, length)
    if not unheard[prefix] then
      unheard[prefix] = redis.pcall('PUBLISH', CHANGES_CHANNEL .. ':p:' .. prefix, message) == 0
    end
    length = find(name, '[' .. PREFIX_ENDS .. ']', length + 1)
    if not length then
      return
    end
  end
end

-- Whether a queue has items that are marked, ready or delayed.
local function has_waiting_items(queue)
  local count = redis.pcall('ZCOUNT', INDEX_OF .. 'q:' .. queue, '-inf', string.format('(%.0f', 2 * STATE_SIZE))
  return count ~= 0
end

-- An item or a free permit also wakes a daemon from the idle list. Once for each queue is enough, because that daemon
-- wakes more if it leaves items. In the place of the item's id, the message has the daemon that wrote `record`.
function announce(key, record)
  local message = sub(key, KIND_AT, (find(key, SEPARATOR, NAME_AT, true) or 0) - 1)
  if announced[message] then
    return
  end
  announced[message] = true
  local kind, name, heard = sub(message, 1, 1), sub(message, 3), subscribers()
  if kind == 'q' or kind == 'f' and has_waiting_items(name) then
    -- The record begins with its promise, which a lease has to outbid.
    call_idle(name, 1, record)
  end
  if kind == 'q' and heard.q then
    message = message .. SEPARATOR .. daemon_of(record, BALLOT)
  end
  local topic = kind == 'f' and 'q' or kind
  if heard[topic] then
    redis.pcall('PUBLISH', CHANGES_CHANNEL .. ':' .. topic .. ':' .. name, message)
  end
  if kind == 'k' and heard.p then
    publish_to_prefixes(name, message)
  end
end
