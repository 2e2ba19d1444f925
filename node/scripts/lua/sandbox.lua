-- The sandbox in which scripts run. This file runs once in a new Lua state and returns the functions that Python calls.
--
-- Scripts only ever see plain values and Lua functions. Python functions stay in upvalues here, because as values they
-- would be objects whose attributes reach everything. Tables that all scripts share are exposed as read-only userdata
-- proxies, which no function can write to, not even the raw ones.
--
-- Arguments: `host` holds the Python functions, and `libraries` the compiled Lua modules by name.

local host, libraries = ...

local assert, error, getmetatable, ipairs, loadstring, next, pairs, pcall, rawget, rawset, select, setfenv, setmetatable, tostring,
  type, unpack, xpcall = assert, error, getmetatable, ipairs, loadstring, next, pairs, pcall, rawget, rawset, select,
  setfenv, setmetatable, tostring, type, unpack, xpcall
local newproxy, collectgarbage, concat, floor = newproxy, collectgarbage, table.concat, math.floor
local getinfo, sethook, running = debug.getinfo, debug.sethook, coroutine.running
local real_globals = _G
local host_call, host_pcall = host.call, host.pcall

local READ_ONLY = 'Attempt to modify a readonly table'
local SANDBOX_SOURCE = '=hashslot'
local INSTRUCTIONS = 100000 -- VM instructions between two polls: about a millisecond

-- Read-only tables ------------------------------------------------------------------------------------------------------

local contents = setmetatable({}, {__mode = 'k'}) -- the table behind each read-only proxy

local function reject_write()
  error(READ_ONLY, 2)
end

local function read_only(fields)
  local proxy = newproxy(true)
  local meta = getmetatable(proxy)
  meta.__index, meta.__newindex, meta.__len = fields, reject_write, function() return #fields end
  meta.__metatable = proxy -- getmetatable returns the proxy itself, which cannot be modified
  contents[proxy] = fields
  return proxy
end

local function missing_global(_, name)
  error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end

-- Return a script environment: an empty table that reads from `fields`. Scripts cannot get a reference to it.
local function make_environment(fields)
  setmetatable(fields, {__index = missing_global})
  return setmetatable({}, {__index = fields, __newindex = reject_write})
end

-- Raise an error as a C library function would: prefixed with the position at which the script called it.
local function raise_error(text)
  local level, info = 2, getinfo(2, 'Sl')
  while info and (info.source == SANDBOX_SOURCE or info.what == 'tail') do
    level = level + 1
    info = getinfo(level, 'Sl')
  end
  if info and info.currentline > 0 then text = info.short_src .. ':' .. info.currentline .. ': ' .. text end
  error(text, 0)
end

-- Time limits -----------------------------------------------------------------------------------------------------------

-- After a kill, the hook fires at every instruction until the script has ended, because a `pcall` may swallow the error.
-- The sandbox's own code is not interrupted, since it always terminates.
local killed = false
local poll_hook
function poll_hook()
  local kill_error = host.tick()
  killed = kill_error ~= nil
  sethook(poll_hook, '', killed and 1 or INSTRUCTIONS)
  if killed and getinfo(2, 'S').source ~= SANDBOX_SOURCE then error({err = kill_error}, 0) end
end
sethook(poll_hook, '', INSTRUCTIONS)

local hook, events = poll_hook, '' -- replaced while a debugger is attached (`set_debugger`)

local create, resume, status = coroutine.create, coroutine.resume, coroutine.status

local function pack(...)
  return {n = select('#', ...), ...}
end

local function new_coroutine(body)
  local ok, thread = pcall(create, body)
  if not ok then raise_error(thread) end
  sethook(thread, hook, events, killed and 1 or INSTRUCTIONS)
  return thread
end

local function return_or_raise(ok, ...)
  if ok then return ... end
  error(..., type((...)) == 'string' and 3 or 0)
end

-- Errors ----------------------------------------------------------------------------------------------------------------

-- Replace a Python exception, should one ever get through, so that a script never holds a Python object.
local function sanitize_error(err_value)
  if type(err_value) == 'userdata' and not contents[err_value] then return 'internal error' end
  return err_value
end

-- The limit on nested protected calls. Lua allows 200, but could not run a hook at that depth, so scripts get fewer.
local MAX_PCALL_DEPTH = 150
local depth = 0

-- Return the results of a pcall. As in Redis, the error table of a failed command is replaced by its message.
local function finish_pcall(ok, ...)
  depth = depth - 1
  if ok then return true, ... end
  local err_value = sanitize_error((...))
  if type(err_value) == 'table' then
    local text = err_value.err
    if type(text) == 'string' or type(text) == 'number' then return false, text end
  end
  return false, err_value
end

local function safe_pcall(...)
  if depth >= MAX_PCALL_DEPTH then return false, 'C stack overflow' end
  depth = depth + 1
  return finish_pcall(pcall(...))
end

local function finish_xpcall(...)
  depth = depth - 1
  return ...
end

local function safe_xpcall(body, handler)
  if depth >= MAX_PCALL_DEPTH then return false, 'C stack overflow' end
  depth = depth + 1
  return finish_xpcall(xpcall(body, function(err_value)
    if killed then return err_value end -- no hook could stop a handler that loops forever here
    return handler(sanitize_error(err_value))
  end))
end

local function finish_resume(ok, ...)
  if killed then sethook(poll_hook, '', 1) end -- the code that resumed a killed coroutine must end too
  if ok then return true, ... end
  return false, sanitize_error((...))
end

local function safe_resume(...)
  return finish_resume(resume(...))
end

-- Return the source name and line of the innermost stack frame that belongs to the script.
local function find_script_position()
  local level, info = 3, getinfo(3, 'Sl')
  while info and (info.what ~= 'Lua' and info.what ~= 'main' or info.source == SANDBOX_SOURCE) do
    level = level + 1
    info = getinfo(level, 'Sl')
  end
  if info then return info.source, info.currentline end
end

local function describe_error(err_value)
  err_value = sanitize_error(err_value)
  local text = err_value
  if type(err_value) == 'table' then
    text = type(err_value.err) == 'string' and err_value.err or 'ERR unknown error'
  else
    text = 'ERR ' .. tostring(err_value)
  end
  return {text, find_script_position()}
end

local function make_error(text)
  return {err = text}
end

local function raise_api_error(text)
  error({err = 'ERR ' .. text}, 0)
end

-- Replies ---------------------------------------------------------------------------------------------------------------

-- cjson.null: an immutable userdata without contents.
local null = newproxy(true)
getmetatable(null).__tostring, getmetatable(null).__metatable = function() return 'userdata: (nil)' end, false
host.null = null

local read, write = libraries.replies()
local random, randomseed = libraries.random()

-- The Lua API -----------------------------------------------------------------------------------------------------------

-- The second result of `host.call`, which says how to interpret the first.
local STATUS, FAILED, REPLY, NO_MEMORY = 1, 2, 3, 4
local OUT_OF_MEMORY = {err = host.out_of_memory}

local function convert_reply(value, kind)
  if kind == REPLY then return (read(value, 1)) end
  if kind == NO_MEMORY then error(OUT_OF_MEMORY, 0) end
  return kind == STATUS and {ok = value} or make_error(value)
end

local function call(...)
  local value, kind = host_call(...)
  if not kind then return value end
  if kind == FAILED then error(make_error(value), 0) end
  if kind == NO_MEMORY then error(OUT_OF_MEMORY, 0) end
  return convert_reply(value, kind)
end

local last_pcall_error -- already counted in the statistics, so it is uncounted if the script returns it

local function protected_call(...)
  local value, kind = host_pcall(...)
  if not kind then return value end
  value = convert_reply(value, kind)
  if kind == FAILED then last_pcall_error = value end
  return value
end

local function is_single_string(...)
  return select('#', ...) == 1 and type((...)) == 'string'
end

local BAD_ARGUMENTS = 'ERR wrong number or type of arguments'

local function error_reply(...)
  if not is_single_string(...) then return make_error(BAD_ARGUMENTS) end
  local text = (...):gsub('^%-', '')
  return make_error(text:find(' ', 1, true) and text or 'ERR ' .. text)
end

local function status_reply(...)
  return is_single_string(...) and {ok = (...)} or make_error(BAD_ARGUMENTS)
end

local function log(...)
  if select('#', ...) < 2 then raise_api_error('redis.log() requires two arguments or more.') end
  local level = (...)
  if type(level) ~= 'number' then raise_api_error('First argument must be a number (log level).') end
  level = floor(level)
  if not (level >= 0 and level <= 3) then raise_api_error('Invalid log level.') end
  local parts = {}
  for index = 2, select('#', ...) do
    local part = select(index, ...)
    parts[#parts + 1] = (type(part) == 'string' or type(part) == 'number') and tostring(part) or nil
  end
  host.log(level, concat(parts, ' '))
end

local function sha1hex(...)
  if select('#', ...) ~= 1 then raise_api_error('wrong number of arguments') end
  local text = (...)
  return host.sha1hex((type(text) == 'string' or type(text) == 'number') and tostring(text) or '')
end

local script_protocol = 2 -- the RESP version that the running script chose

local function setresp(...)
  if select('#', ...) ~= 1 then raise_api_error('redis.setresp() requires one argument.') end
  if (...) ~= 2 and (...) ~= 3 then raise_api_error('RESP version must be 2 or 3.') end
  script_protocol = (...)
  host.set_protocol(script_protocol)
end

local function set_repl(...)
  if select('#', ...) ~= 1 then raise_api_error('redis.set_repl() requires one argument.') end
  local flags = (...)
  if type(flags) ~= 'number' or not (flags >= 0 and flags <= 3) or flags % 1 ~= 0 then
    raise_api_error('Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.')
  end
  host.set_replication(flags)
end

local function acl_check_cmd(...)
  local result = host.may_run(...)
  if type(result) == 'string' then raise_api_error(result) end
  return result
end

local constants = {
  REDIS_VERSION = host.version, REDIS_VERSION_NUM = host.version_number, SERVER_NAME = 'hashslot',
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
}

-- Return a new table with the fields of all the given tables.
local function merge_tables(...)
  local all = {}
  for _, tbl in ipairs({...}) do
    for name, value in pairs(tbl) do all[name] = value end
  end
  return all
end

local function make_api(extra)
  return read_only(merge_tables(constants, extra, {
    call = call, pcall = protected_call, error_reply = error_reply, status_reply = status_reply, log = log,
    sha1hex = sha1hex, setresp = setresp, set_repl = set_repl, acl_check_cmd = acl_check_cmd,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  }))
end

-- The safe subset of the standard library -------------------------------------------------------------------------------

local function get_type_name(value, ...)
  return select('#', ...) == 0 and value == nil and 'no value' or type(value)
end

local function safe_type(...)
  if select('#', ...) == 0 then error("bad argument #1 to 'type' (value expected)", 2) end
  return contents[(...)] and 'table' or type((...))
end

local function safe_pairs(...)
  local tbl = (...)
  local fields = contents[tbl]
  if fields then
    return function(_, key) return next(fields, key) end, tbl, nil
  end
  if type(tbl) ~= 'table' then
    error("bad argument #1 to 'pairs' (table expected, got " .. (select('#', ...) == 0 and 'no value' or type(tbl)) .. ')', 2)
  end
  return next, tbl, nil
end

local function safe_setmetatable(tbl, ...)
  local meta = ...
  if contents[tbl] then error(READ_ONLY, 0) end
  if type(tbl) ~= 'table' then
    error("bad argument #1 to 'setmetatable' (table expected, got " .. type(tbl) .. ')', 2)
  end
  if type(meta) ~= 'table' and (meta ~= nil or select('#', ...) == 0) then
    error("bad argument #2 to 'setmetatable' (nil or table expected)", 2)
  end
  local current = getmetatable(tbl)
  if type(current) == 'table' and rawget(current, '__metatable') ~= nil then error('cannot change a protected metatable', 2) end
  return setmetatable(tbl, meta)
end

local function safe_rawset(tbl, key, value)
  if contents[tbl] then error(READ_ONLY, 0) end
  if type(tbl) ~= 'table' then error("bad argument #1 to 'rawset' (table expected, got " .. type(tbl) .. ')', 2) end
  if key == nil then error('table index is nil', 2) end
  return rawset(tbl, key, value)
end

local function safe_rawget(tbl, key)
  if contents[tbl] then return rawget(contents[tbl], key) end
  if type(tbl) ~= 'table' then error("bad argument #1 to 'rawget' (table expected, got " .. type(tbl) .. ')', 2) end
  return rawget(tbl, key)
end

local function pick_fields(from, names)
  local fields = {}
  for name in names:gmatch('%S+') do fields[name] = assert(from[name], name) end
  return fields
end

-- Return a new script environment and its table of globals, filled with everything that scripts and functions share.
local function new_environment()
  local fields = pick_fields(real_globals, '_VERSION assert error gcinfo getmetatable ipairs next rawequal select tonumber tostring '
    .. 'unpack')
  local env = make_environment(fields)
  fields.pcall, fields.xpcall, fields.pairs, fields.type = safe_pcall, safe_xpcall, safe_pairs, safe_type
  fields.rawget, fields.rawset, fields.setmetatable = safe_rawget, safe_rawset, safe_setmetatable

  -- Ignore options that reconfigure the collector, which would affect all later scripts.
  function fields.collectgarbage(what, ...)
    if what == 'stop' or what == 'restart' or what == 'setpause' or what == 'setstepmul' then return 0 end
    return collectgarbage(what, ...)
  end

  local function compile(text, name)
    if text:byte(1) == 27 then return nil, 'compiled code is not allowed' end
    local chunk_function, err_value = loadstring(text, name)
    if chunk_function then return setfenv(chunk_function, env) end
    return nil, err_value
  end

  function fields.loadstring(text, name)
    if type(text) == 'number' then text = tostring(text) end
    if type(text) ~= 'string' then
      error("bad argument #1 to 'loadstring' (string expected, got " .. type(text) .. ')', 2)
    end
    return compile(text, name or text)
  end

  function fields.load(reader, name)
    if type(reader) ~= 'function' then
      error("bad argument #1 to 'load' (function expected, got " .. type(reader) .. ')', 2)
    end
    local chunks = {}
    while true do
      local chunk = reader()
      if chunk == nil or chunk == '' then break end
      if type(chunk) ~= 'string' then return nil, 'reader function must return a string' end
      chunks[#chunks + 1] = chunk
    end
    return compile(concat(chunks), name or '=(load)')
  end

  fields.string = read_only(pick_fields(string, 'byte char dump find format gfind gmatch gsub len lower match rep reverse sub upper'))
  fields.table = read_only(pick_fields(table, 'concat foreach foreachi getn insert maxn remove setn sort'))
  fields.os = read_only({clock = os.clock})
  local math_fields = pick_fields(math, 'abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min mod '
    .. 'modf pi pow rad sin sinh sqrt tan tanh')
  math_fields.random, math_fields.randomseed = random, randomseed
  fields.math = read_only(math_fields)
  fields.coroutine = read_only({
    create = new_coroutine, resume = safe_resume, status = status, running = running, yield = coroutine.yield,
    wrap = function(body)
      local thread = new_coroutine(body)
      return function(...)
        local results = pack(return_or_raise(safe_resume(thread, ...))) -- not a tail call, so that errors name the caller
        return unpack(results, 1, results.n)
      end
    end,
  })
  for _, name in ipairs({'bit', 'cjson', 'cmsgpack', 'struct'}) do
    fields[name] = read_only(libraries[name](host, raise_error))
  end
  fields._G = read_only(fields)
  return env, fields
end

-- EVAL ------------------------------------------------------------------------------------------------------------------

local env, globals = new_environment()
local on_breakpoint, on_debug -- set while a debugger is attached; see `debugger.lua`
globals.redis = make_api({
  replicate_commands = function() return true end,
  breakpoint = function()
    if on_breakpoint then on_breakpoint() end
    return on_breakpoint ~= nil
  end,
  debug = function(...)
    if on_debug then on_debug(...) end
  end,
})
globals.server = globals.redis
globals.KEYS, globals.ARGV = {}, {}

local string_metatable = getmetatable('')
string_metatable.__metatable = read_only({__index = globals.string})

local function compile(text, name)
  if text:byte(1) == 27 then return 'compiled code is not allowed' end
  local body, err_value = loadstring(text, name or '@user_script')
  return body and setfenv(body, env) or err_value
end

-- Attach a debugger: `setup` is the compiled `debugger.lua` and `functions` its Python callbacks. A nil `setup` detaches it.
local function set_debugger(setup, functions)
  hook, events, on_breakpoint, on_debug = poll_hook, '', nil, nil
  if setup then
    events = 'l'
    hook, on_breakpoint, on_debug = setup(real_globals, {
      compile = compile, contents = contents, globals = globals, instructions = INSTRUCTIONS, source = SANDBOX_SOURCE,
    }, functions)
  end
  sethook(hook, events, INSTRUCTIONS)
end

local function write_reply(value, protocol)
  if value == last_pcall_error then host.count_once() end
  return (write(contents[value] and {} or value, protocol, script_protocol))
end

-- Return a plain value as it is, a table as its RESP encoding and `true`, or an error as message, source (or false), line.
local function make_outcome(protocol, ok, value)
  if not ok then
    if type(value) ~= 'table' then return 'ERR ' .. tostring(value), false, 0 end -- describe_error ran out of memory
    return value[1], value[2] or false, value[3] or 0
  end
  if contents[value] or type(value) == 'table' then return write_reply(value, protocol), true end
  return value
end

local function run(body, protocol, count, ...)
  script_protocol, depth = 2, 0
  if count == select('#', ...) then
    globals.KEYS, globals.ARGV = {...}, {}
  elseif count == 0 then
    globals.KEYS, globals.ARGV = {}, {...}
  else
    local args = {...}
    globals.KEYS, globals.ARGV = {unpack(args, 1, count)}, {unpack(args, count + 1)}
  end
  local ok, value = xpcall(body, describe_error)
  local kind = type(value)
  if ok and kind ~= 'table' and kind ~= 'userdata' then return value end
  return make_outcome(protocol, ok, value)
end

-- Like `run` in RESP2, but reuses the KEYS and ARGV tables. For scripts that only index them with constants, with up to
-- two keys and six arguments in total. The caller must pass a returned table to `write_reply`.
local reused_keys, reused_argv = {}, {}

local function run_with_reused_tables(body, count, a, b, c, d, e, f)
  script_protocol, depth = 2, 0
  local keys, arguments = reused_keys, reused_argv
  if count == 1 then
    keys[1], keys[2] = a, nil
    arguments[1], arguments[2], arguments[3], arguments[4], arguments[5], arguments[6] = b, c, d, e, f, nil
  elseif count == 2 then
    keys[1], keys[2] = a, b
    arguments[1], arguments[2], arguments[3], arguments[4], arguments[5], arguments[6] = c, d, e, f, nil, nil
  else
    keys[1], keys[2] = nil, nil
    arguments[1], arguments[2], arguments[3], arguments[4], arguments[5], arguments[6] = a, b, c, d, e, f
  end
  globals.KEYS, globals.ARGV = keys, arguments
  local ok, value = xpcall(body, describe_error)
  if ok then return value end
  return make_outcome(2, ok, value)
end

-- Like `run`, for more arguments than fit on the Lua stack.
local function run_on_tables(body, protocol, keys, arguments)
  script_protocol, depth = 2, 0
  globals.KEYS, globals.ARGV = keys, arguments
  return make_outcome(protocol, xpcall(body, describe_error))
end

-- Functions -------------------------------------------------------------------------------------------------------------

local library_env, library_globals = new_environment()
library_globals.redis = make_api({})
library_globals.server = library_globals.redis

local registered -- four entries per function of the library being loaded: name, body, description or false, flags
local known_flags = {}
for flag in host.flags:gmatch('%S+') do known_flags[flag] = true end

local function take_option(args, name, kind, text)
  local value = args[name]
  args[name] = nil
  if value ~= nil and type(value) ~= kind and not (kind == 'string' and type(value) == 'number') then raise_api_error(text) end
  return value
end

local function register(name, callback, description, flags)
  name = tostring(name)
  if not name:find('^[%w_]+$') then
    raise_api_error('Library names can only contain letters, numbers, or underscores(_) and must be at least one character long')
  end
  for index = 1, #registered, 4 do
    if registered[index] == name then raise_api_error('Function already exists in the library') end
  end
  local parts = {}
  for _, flag in ipairs(flags or {}) do
    if not known_flags[flag] then raise_api_error('unknown flag given') end
    parts[#parts + 1] = flag
  end
  local body = function() return callback(globals.KEYS, globals.ARGV) end
  local index = #registered
  registered[index + 1], registered[index + 2], registered[index + 3] = name, body, description and tostring(description) or false
  registered[index + 4] = concat(parts, ' ')
end

local function register_function(...)
  local count, first, callback = select('#', ...), ...
  if count == 0 or count > 2 then raise_api_error('wrong number of arguments to redis.register_function') end
  if count == 2 then
    if type(first) ~= 'string' and type(first) ~= 'number' then
      raise_api_error('first argument to redis.register_function must be a string')
    end
    if type(callback) ~= 'function' then raise_api_error('second argument to redis.register_function must be a function') end
    return register(first, callback)
  end
  if type(first) ~= 'table' then
    raise_api_error('calling redis.register_function with a single argument is only applicable to Lua table (representing named '
      .. 'arguments).')
  end
  local args = merge_tables(first)
  local name = take_option(args, 'function_name', 'string',
    'function_name argument given to redis.register_function must be a string')
  local description = take_option(args, 'description', 'string',
    'description argument given to redis.register_function must be a string')
  callback = take_option(args, 'callback', 'function',
    'callback argument given to redis.register_function must be a function')
  local flags = take_option(args, 'flags', 'table',
    'flags argument to redis.register_function must be a table representing function flags')
  if next(args) ~= nil then raise_api_error('unknown argument given to redis.register_function') end
  if name == nil then raise_api_error('redis.register_function must get a function name argument') end
  if callback == nil then raise_api_error('redis.register_function must get a callback argument') end
  register(name, callback, description, flags)
end

-- The globals while a library is loading. As in Redis, there is little besides redis.register_function.
local loading_globals = setmetatable(merge_tables(constants, {register_function = register_function, log = log}),
  {__index = missing_global})
loading_globals = setmetatable({redis = read_only(loading_globals)}, {__index = missing_global})
loading_globals.server = loading_globals.redis

local function end_loading()
  getmetatable(library_env).__index = library_globals
end

-- Run a library. Return true and four values per function, or false, whether it is a compile error, and the message.
local function load_library(text)
  if text:byte(1) == 27 then return false, true, 'compiled code is not allowed' end
  local body, err_value = loadstring(text, '@user_function')
  if not body then return false, true, err_value end
  registered = {}
  getmetatable(library_env).__index = loading_globals
  local ok, result = xpcall(setfenv(body, library_env), describe_error)
  end_loading()
  if not ok then return false, false, type(result) == 'table' and result[1] or tostring(result) end
  return true, unpack(registered)
end

return compile, run, run_on_tables, load_library, end_loading, run_with_reused_tables, write_reply, set_debugger
