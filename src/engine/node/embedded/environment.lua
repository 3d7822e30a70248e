-- The environment of scripts on an embedded server, as in Redis 7. Arguments, from the Rust side:
-- `run` executes a command and returns its reply, or {err = …}; `skip_disk`; `pack`; `unpack_all` and
-- `unpack_some` return an error message, or false and the results. Returns the environment, to
-- which Rust adds KEYS and ARGV, and `invoke`. The wrappers are written in Lua so that errors are tables or
-- strings, not userdata of the binding.
local run, skip_disk, pack, unpack_all, unpack_some = ...

local function call(...)
  local reply = run(...)
  if type(reply) == 'table' and reply.err then
    error(reply, 0)
  end
  return reply
end

local function checked(bad, ...)
  if bad then
    -- Level 3 is the line in the script, because there is a tail call in between.
    error(bad, 3)
  end
  return ...
end

local function unpack_string(bytes)
  return checked(unpack_all(bytes))
end

local function unpack_limit(bytes, limit, offset)
  return checked(unpack_some(bytes, limit, offset))
end

-- The lowest bit stands for the append-only file.
local function set_repl(targets)
  skip_disk(targets % 2 == 0)
end

local environment = {
  redis = { call = call, pcall = run, set_repl = set_repl, REPL_NONE = 0, REPL_ALL = 3 },
  cmsgpack = { pack = pack, unpack = unpack_string, unpack_limit = unpack_limit },
  string = string, table = table, math = math,
  assert = assert, error = error, ipairs = ipairs, next = next, pairs = pairs, pcall = pcall, rawequal = rawequal,
  rawget = rawget, select = select, setmetatable = setmetatable, getmetatable = getmetatable, tonumber = tonumber,
  tostring = tostring, type = type, unpack = unpack, xpcall = xpcall,
}
-- Scripts must be deterministic.
math.random, math.randomseed = nil, nil

setmetatable(environment, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
  __newindex = function()
    error('Attempt to modify a readonly table', 2)
  end,
})

-- Runs a script. Returns true and its result, or false and the error message.
local function invoke(script)
  local done, result = pcall(script)
  if not done and type(result) == 'table' then
    result = result.err
  end
  return done, result
end

return environment, invoke
