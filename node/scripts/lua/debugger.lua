-- The Lua side of the debugger: reads the variables and stack of a stopped script, and evaluates code. `debugger` holds
-- the callbacks of `node/scripts/debugger.py`, `lua` the standard library, and `sandbox` internals of `sandbox.lua`.

local lua, sandbox, debugger = ...
local getinfo, getlocal, sethook = lua.debug.getinfo, lua.debug.getlocal, lua.debug.sethook
local create, resume = lua.coroutine.create, lua.coroutine.resume
local error, next, tostring, type, unpack, concat, format = lua.error, lua.next, lua.tostring, lua.type, lua.unpack, lua.table.concat,
  lua.string.format

local MAX_DEPTH, INSTRUCTIONS_PER_CHECK = 10, 100000
local TOO_DEEP = '<max recursion level reached! Nested table?>'

local escapes = {['\\'] = '\\\\', ['"'] = '\\"', ['\n'] = '\\n', ['\r'] = '\\r', ['\t'] = '\\t', ['\a'] = '\\a', ['\b'] = '\\b'}

local function escape_character(character)
  return escapes[character] or format('\\x%02x', character:byte())
end

local format_value

-- Format a table, as a list if its keys come in the order 1, 2, 3 and as key-value pairs otherwise.
local function format_table(tbl, depth)
  local items, pairs, is_list = {}, {}, true
  for key, value in next, tbl do
    local index, text = #items + 1, format_value(value, depth)
    is_list = is_list and key == index
    items[index], pairs[index] = text, '[' .. format_value(key, depth) .. ']=' .. text
  end
  return '{' .. concat(is_list and items or pairs, '; ') .. '}'
end

function format_value(value, depth)
  local kind = type(value)
  if depth == MAX_DEPTH then return TOO_DEEP end
  if kind == 'string' then return '"' .. lua.string.gsub(value, '[%c"\\\127-\255]', escape_character) .. '"' end
  if kind == 'number' then return format('%g', value) end
  if kind == 'nil' or kind == 'boolean' then return tostring(value) end
  value = sandbox.contents[value] or value
  if type(value) == 'table' then return format_table(value, depth + 1) end
  if kind == 'userdata' then kind = 'light-userdata' end
  return '"' .. kind .. '@' .. lua.string.match(tostring(value), ': (.*)') .. '"'
end

-- The inspections that Python can request. `hook` calls them, so the script's own function is at stack level 3.
local inspectors = {}

function inspectors.variable(wanted)
  local level, info = 3, getinfo(3, 'S')
  while info do
    local index, name, value = 1, nil, nil
    if info.what ~= 'C' and info.what ~= 'tail' and info.source ~= sandbox.source then name, value = getlocal(level, 1) end
    while name do
      if name == wanted then return format_value(value, 0) end
      index = index + 1
      name, value = getlocal(level, index)
    end
    level = level + 1
    info = getinfo(level, 'S')
  end
  if wanted == 'KEYS' or wanted == 'ARGV' then return format_value(sandbox.globals[wanted], 0) end
end

function inspectors.variables()
  local results, index = {}, 1
  local name, value = getlocal(3, 1)
  while name do
    if name ~= '(*temporary)' then results[#results + 1], results[#results + 2] = name, format_value(value, 0) end
    index = index + 1
    name, value = getlocal(3, index)
  end
  return unpack(results)
end

local function is_script(info)
  return lua.string.find(info.short_src, 'user_script', 1, true)
end

function inspectors.calls()
  local results, level, info = {}, 3, getinfo(3, 'Snl')
  while info do
    if is_script(info) then results[#results + 1], results[#results + 2] = info.name or false, info.currentline end
    level = level + 1
    info = getinfo(level, 'Snl')
  end
  return unpack(results)
end

-- Evaluate `code`. It runs in a coroutine, because hooks are disabled inside a hook and could not stop it.
function inspectors.value(code)
  local body, problem = sandbox.compile('return ' .. code, '@ldb_eval')
  if not body then body, problem = sandbox.compile(code, '@ldb_eval') end
  if not body then return false, problem end
  local thread = create(body)
  local function check_timeout()
    if not debugger.is_late() then return end
    sethook(check_timeout, '', 1)
    error('evaluation timed out', 0)
  end
  sethook(thread, check_timeout, '', INSTRUCTIONS_PER_CHECK)
  local ok, value = resume(thread)
  if ok then return true, format_value(value, 0) end
  return false, (type(value) == 'string' or type(value) == 'number') and tostring(value) or '(error object is not a string)'
end

local lines_to_skip = 0 -- how many lines may run before the next one is reported to Python

local function hook(_, line)
  lines_to_skip = lines_to_skip - 1
  if lines_to_skip >= 0 or not is_script(getinfo(2, 'S')) then return end
  local request, argument = debugger.come(line)
  while request ~= 'pass' do
    if request == 'fail' then error(argument, 0) end
    request, argument = debugger.found(inspectors[request](argument))
  end
  lines_to_skip = argument
end

local function breakpoint()
  lines_to_skip = 0
  debugger.breakpoint()
end

local function debug(...)
  local level, info, texts = 2, getinfo(2, 'Sl'), {}
  while info and not is_script(info) do
    level = level + 1
    info = getinfo(level, 'Sl')
  end
  for index = 1, lua.select('#', ...) do texts[index] = format_value((lua.select(index, ...)), 0) end
  debugger.debug(info and info.currentline or 0, concat(texts, ', '))
end

return hook, breakpoint, debug
