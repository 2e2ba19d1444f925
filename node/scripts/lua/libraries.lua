-- The libraries that a script uses, written in Lua. The native engine has the same table in C (`native/lua/`).
--
--   base, table, string, math      functions that replace those of the standard library
--   bit, cmsgpack, struct          complete libraries
--   new_cjson()                    returns the functions of a cjson library with the default options
--   redis                          call, pcall, setresp and sha1hex
--   set_running, is_killed, check_killed          see limits.lua
--   with_python(f)                 returns a function that calls `f`, which may call Python
--   configure(globals, bodies, describe_error)    stores what running a script needs
--
-- Only this version has `run`; the native engine starts scripts from C.

local modules, host, checks, contents, null = ...

local error, select, tonumber, tostring, type, unpack, xpcall = error, select, tonumber, tostring, type, unpack, xpcall
local byte, sub = string.byte, string.sub

local limits = modules.limits(host, checks)
local read_reply, encode_reply = modules.replies(host, checks, limits)
local binary = modules.binary()

local library = {
  string = modules.patterns(checks, limits), math = modules.random(checks), bit = modules.bit(host, checks),
  cmsgpack = modules.cmsgpack(host, checks, limits, binary), struct = modules.struct(host, checks, binary),
  new_cjson = modules.cjson(checks, limits, null), with_python = function(body) return body end,
  set_running = limits.set_running, is_killed = limits.is_killed, check_killed = limits.check_killed,
}
library.base, library.table, library.string.rep = modules.standard(host, checks, limits, contents)
if host.LONG_BITS < 64 then library.string.format, library.base.tonumber = modules.long_integers(checks) end

-- redis -----------------------------------------------------------------------------------------------------------------

local ARGS_ON_STACK, WORK_PER_CALL = 1000, 100
local STATUS, ENCODED, NO_MEMORY = 1, 2, 3 -- the second result of `host.call`, which says how to interpret the first

local script_protocol = 2 -- the RESP version that the running script chose
local last_command_error -- INFO has counted it already

-- Run a command. Return its reply, and whether that is an error.
local function run_command(...)
  local args, count, size = {...}, select('#', ...), 0
  for index = 1, count do
    if type(args[index]) == 'string' then size = size + #args[index] end
  end
  if size > host.MEMORY_MAX then limits.raise_out_of_memory() end -- Python gets a copy of each
  limits.count_work(WORK_PER_CALL)
  local value, kind
  if count <= ARGS_ON_STACK then
    value, kind = host.call(script_protocol, ...)
  else
    value, kind = host.call_with_table(script_protocol, args, count)
  end
  if not kind then return value end
  if kind == STATUS then return {ok = value} end
  if kind == NO_MEMORY then limits.raise_out_of_memory() end
  if kind == ENCODED and byte(value) ~= 45 then return (read_reply(value, 1)) end
  last_command_error = {err = sub(value, 2, -3)}
  return last_command_error, true
end

library.redis = {
  call = function(...)
    local value, failed = run_command(...)
    if failed then error(value, 0) end
    return value
  end,
  pcall = function(...) return (run_command(...)) end,
  setresp = function(...)
    if select('#', ...) ~= 1 then error({err = 'ERR redis.setresp() requires one argument.'}) end
    local version = tonumber((...))
    if version ~= 2 and version ~= 3 then error({err = 'ERR RESP version must be 2 or 3.'}) end
    script_protocol = version
  end,
  sha1hex = function(...)
    if select('#', ...) ~= 1 then error({err = 'ERR wrong number of arguments'}) end
    local text = (...)
    return host.sha1hex((type(text) == 'string' or type(text) == 'number') and tostring(text) or '')
  end,
}

-- Running scripts -------------------------------------------------------------------------------------------------------

local globals, bodies, describe_error

function library.configure(...)
  globals, bodies, describe_error = ...
end

-- Run a script, and return its `Outcome` (see interpreter.py). `keys` and `arguments` become KEYS and ARGV.
local function run_with_tables(index, protocol, keys, arguments)
  globals.KEYS, globals.ARGV, script_protocol = keys, arguments, 2
  limits.set_running(true)
  local ok, value = xpcall(bodies[index], describe_error)
  local result = value
  if ok then
    ok, result = xpcall(function() return encode_reply(contents[value] and {} or value, protocol, script_protocol) end,
      describe_error)
  end
  limits.set_running(false)
  if ok and byte(result) ~= 45 then return result end
  if ok then return sub(result, 2, -3), false, 0, value == last_command_error end
  if type(result) ~= 'table' then return 'ERR ' .. result, false, 0, false end -- Lua could not call describe_error
  return result[1], result[2] or false, result[3] or 0, result[4] ~= nil and result[4] == last_command_error
end

-- Like run_with_tables, for the first `count` of the remaining arguments as KEYS and the rest as ARGV.
local function run(index, protocol, count, ...)
  return run_with_tables(index, protocol, {unpack({...}, 1, count)}, {select(count + 1, ...)})
end

library.run, library.run_with_tables = run, run_with_tables
return library
