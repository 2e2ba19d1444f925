-- Replacements for functions of Lua's base and `table` libraries, and for string.rep. They treat read-only proxies as
-- tables, and refuse counts with which the originals would crash or run for too long.

local host, checks, limits, contents = ...

local error, gcinfo, getmetatable, next, pcall, rawequal, rawget, rawset, select, setmetatable, type, unpack =
  error, gcinfo, debug.getmetatable, next, pcall, rawequal, rawget, rawset, select, setmetatable, type, unpack
local foreachi, getinfo, insert, remove, rep, sort = table.foreachi, debug.getinfo, table.insert, table.remove, string.rep, table.sort

local READ_ONLY = 'Attempt to modify a readonly table'
local STACK_MAX = 8000 -- the arguments and results of a C function
local SORT_UNWATCHED_MAX, SORT_UNWATCHED_KB = 2000, 8192

-- The base library ------------------------------------------------------------------------------------------------------

local base = {}

function base.type(...)
  local kind = type((...))
  if kind == 'nil' then checks.any('type', 1, ...) end
  return kind == 'userdata' and contents[...] and 'table' or kind
end

function base.next(...)
  local tbl, key = ...
  return next(contents[tbl] or checks.type('table', 'next', 1, ...), key)
end

function base.pairs(...)
  if contents[...] then return base.next, ..., nil end
  return next, checks.type('table', 'pairs', 1, ...), nil
end

function base.rawget(...)
  local tbl = contents[...] or checks.type('table', 'rawget', 1, ...)
  checks.any('rawget', 2, ...)
  return rawget(tbl, (select(2, ...)))
end

function base.rawset(...)
  if contents[...] then error(READ_ONLY, 0) end
  checks.type('table', 'rawset', 1, ...)
  checks.any('rawset', 2, ...)
  checks.any('rawset', 3, ...)
  return rawset(...)
end

function base.setmetatable(...)
  local tbl, meta = ...
  if contents[tbl] then error(READ_ONLY, 0) end
  checks.type('table', 'setmetatable', 1, ...)
  if type(meta) ~= 'table' and (meta ~= nil or select('#', ...) < 2) then
    checks.argument_error('setmetatable', 2, 'nil or table expected')
  end
  local current = getmetatable(tbl)
  if current and rawget(current, '__metatable') ~= nil then checks.raise_error('cannot change a protected metatable') end
  return setmetatable(tbl, meta)
end

-- Return the results of a pcall. As in Redis, the error table of a failed command is replaced by its message.
local function finish_pcall(ok, ...)
  if ok then return true, ... end
  limits.check_killed()
  local text = type((...)) == 'table' and (...).err
  if type(text) == 'string' or type(text) == 'number' then return false, text end
  return false, (...)
end

function base.pcall(...)
  checks.any('pcall', 1, ...)
  return finish_pcall(pcall(...))
end

-- Lua's own count of the results overflows.
function base.unpack(...)
  local size = #checks.type('table', 'unpack', 1, ...)
  local first, last = checks.int32(1, 'unpack', 2, ...), checks.int32(size, 'unpack', 3, ...)
  if last >= first and last - first + 1 + select('#', ...) > STACK_MAX then checks.raise_error('too many results to unpack') end
  return unpack(...)
end

-- table -----------------------------------------------------------------------------------------------------------------

local tables = {}

-- Account for visiting the elements of `tbl` from `first` on. A position far below 1, or the length of a table with large
-- gaps, can make that billions.
local function check_range(tbl, first)
  local count = #tbl - first
  if count > host.SHIFT_MAX then checks.raise_error('table range is too large: at most ' .. host.SHIFT_MAX .. ' elements') end
  if count > 0 then limits.count_work(count) end
end

function tables.insert(...)
  local tbl, count = checks.type('table', 'insert', 1, ...), select('#', ...)
  if count ~= 2 and count ~= 3 then checks.raise_error("wrong number of arguments to 'insert'") end
  if count == 3 then check_range(tbl, checks.int32(nil, 'insert', 2, ...)) end
  insert(...)
end

function tables.remove(...)
  local tbl, position = checks.type('table', 'remove', 1, ...), checks.int32(0, 'remove', 2, ...)
  if position > 0 then check_range(tbl, position) end
  return remove(...)
end

function tables.foreachi(...)
  local tbl = checks.type('table', 'foreachi', 1, ...)
  checks.type('function', 'foreachi', 2, ...)
  check_range(tbl, 1)
  return foreachi(...)
end

local function is_less(first, second)
  local kind = type(first)
  if kind == type(second) and (kind == 'number' or kind == 'string') then return first < second end
  local pair = {second, first} -- comparing inside a C function keeps this file's name out of the error message
  sort(pair)
  return not rawequal(pair[1], second)
end

-- Lua's quicksort can take quadratic time, and the hook interrupts it only inside a comparison function written in Lua.
function tables.sort(...)
  local tbl, compare = checks.type('table', 'sort', 1, ...), select(2, ...)
  if compare ~= nil then checks.type('function', 'sort', 2, ...) end
  local watched = compare
  if (#tbl > SORT_UNWATCHED_MAX or gcinfo() > SORT_UNWATCHED_KB) and (not compare or getinfo(compare, 'S').what == 'C') then
    watched = compare and function(first, second) return (compare(first, second)) end or is_less
  end
  local ok, problem = pcall(sort, tbl, watched)
  if problem == 'invalid order function for sorting' then checks.raise_error(problem) end
  if not ok then error(problem, 0) end
end

-- string.rep ------------------------------------------------------------------------------------------------------------

local REP_CHUNK = 4096

local function repeat_string(text, count)
  if count < 2 or #text * count <= REP_CHUNK then return rep(text, count) end
  local half = repeat_string(text, (count - count % 2) / 2) -- Lua's own function copies byte by byte
  return half .. half .. (count % 2 == 1 and text or '')
end

local function string_rep(...)
  local text, count = checks.string('rep', 1, ...), checks.int32(nil, 'rep', 2, ...)
  if #text * count >= host.MEMORY_MAX then limits.raise_out_of_memory() end
  return text == '' and text or repeat_string(text, count)
end

return base, tables, string_rep
