-- Argument checks and errors for library functions written in Lua. They behave like those of Lua's C libraries.

local error, getinfo, select, tonumber, tostring, type = error, debug.getinfo, select, tonumber, tostring, type

local checks = {SOURCE = '=hashslot'}

-- Return the innermost stack frame outside the sandbox, and the frame that it has called.
local function find_caller()
  local level, callee, info = 2, nil, getinfo(2, 'Sln')
  while info and (info.source == checks.SOURCE or info.what == 'tail') do
    level, callee = level + 1, info
    info = getinfo(level, 'Sln')
  end
  return info, callee
end

-- Raise an error that starts with the position at which the script called the library.
local function raise_error(text)
  local caller = find_caller()
  if caller and caller.currentline > 0 then text = caller.short_src .. ':' .. caller.currentline .. ': ' .. text end
  error(text, 0)
end

-- Raise an error about an argument. `name` is the function's name in case the stack does not show how it was called.
local function argument_error(name, position, text)
  local caller, callee = find_caller()
  if caller and caller.what == 'C' then name = '?' elseif callee.what ~= 'tail' then name = callee.name or '?' end
  if callee.namewhat == 'method' then position = position - 1 end
  if callee.namewhat == 'method' and position == 0 then raise_error("calling '" .. name .. "' on bad self (" .. text .. ')') end
  raise_error('bad argument #' .. position .. " to '" .. name .. "' (" .. text .. ')')
end

-- The remaining functions take the function's name, the position of an argument, and all arguments.

local function type_error(expected, name, position, ...)
  local found = select('#', ...) < position and 'no value' or type((select(position, ...)))
  argument_error(name, position, expected .. ' expected, got ' .. found)
end

function checks.any(name, position, ...)
  if select('#', ...) < position then argument_error(name, position, 'value expected') end
end

function checks.type(expected, name, position, ...)
  local value = select(position, ...)
  if type(value) ~= expected then type_error(expected, name, position, ...) end
  return value
end

function checks.string(name, position, ...)
  local value = select(position, ...)
  if type(value) == 'string' then return value end
  if type(value) ~= 'number' then type_error('string', name, position, ...) end
  return tostring(value)
end

function checks.number(name, position, ...)
  return tonumber((select(position, ...))) or type_error('number', name, position, ...)
end

-- Truncate a number to 64 bits as x86 does: NaN and numbers that do not fit become -2^63.
local function truncate(number)
  if not (number >= -2 ^ 63 and number < 2 ^ 63) then return -2 ^ 63 end
  return number < 0 and number + -number % 1 or number - number % 1
end

-- Return an argument as a 64-bit integer. It is optional if there is a `fallback`.
function checks.integer(fallback, name, position, ...)
  if fallback and (select(position, ...)) == nil then return fallback end
  return truncate(checks.number(name, position, ...))
end

-- Like checks.integer, but the result wraps around to 32 bits.
function checks.int32(...)
  local number = checks.integer(...) % 2 ^ 32
  return number >= 2 ^ 31 and number - 2 ^ 32 or number
end

checks.raise_error, checks.argument_error, checks.truncate = raise_error, argument_error, truncate
return checks
