-- string.find, match, gmatch and gsub (https://www.lua.org/manual/5.1/manual.html#5.4.1).
--
-- Lua's matcher cannot be interrupted, can take exponential time, and overflows the C stack on long patterns. So it gets
-- only the searches whose worst case is short. The matcher here handles the others, and all patterns with an error.

local checks, limits = ...

local byte, char, concat, find, sub = string.byte, string.char, table.concat, string.find, string.sub
local select, setmetatable, tostring, type, unpack = select, setmetatable, tostring, type, unpack
local raise_error = checks.raise_error

local CAPTURES_MAX, DEPTH_MAX, STEPS_MAX = 32, 1000, 2e7
local OPEN, POSITION = -1, -2 -- in place of a capture's size

-- Compiling ---------------------------------------------------------------------------------------------------------------

-- Return a table that says for each byte whether it matches `text`, the part of a pattern that matches one character.
local function new_class(text)
  return setmetatable({}, {__index = function(class, code)
    class[code] = text == '.' or (#text == 1 and byte(text) == code) or (#text > 1 and find(char(code), '^' .. text) ~= nil)
    return class[code]
  end})
end

-- Return the position after the part of `text` at `pos` that matches one character, or nil and an error message.
local function skip_item(text, pos)
  local first = sub(text, pos, pos)
  if first == '%' and pos == #text then return nil, "malformed pattern (ends with '%')" end
  if first ~= '[' then return pos + (first == '%' and 2 or 1) end
  pos = pos + (sub(text, pos + 1, pos + 1) == '^' and 2 or 1)
  repeat
    if pos > #text then return nil, "malformed pattern (missing ']')" end
    pos = pos + (sub(text, pos, pos) == '%' and 2 or 1)
  until sub(text, pos, pos) == ']'
  return pos + 1
end

-- Return the item at `pos` and the position after it. An invalid item raises its `problem` only when a match reaches it.
local function read_item(text, pos)
  local first, second = sub(text, pos, pos), sub(text, pos + 1, pos + 1)
  if first == '(' then return {kind = '(', is_position = second == ')'}, pos + (second == ')' and 2 or 1) end
  if first == ')' or first == '$' and second == '' then return {kind = first}, pos + 1 end
  if first == '%' and find(second, '%d') then return {kind = 'reference', index = byte(second) - 48}, pos + 2 end
  if first == '%' and second == 'b' then
    if pos + 3 > #text then return {problem = 'unbalanced pattern'} end
    return {kind = 'balanced', open = byte(text, pos + 2), close = byte(text, pos + 3)}, pos + 4
  end
  local is_frontier = first == '%' and second == 'f'
  if is_frontier then pos = pos + 2 end
  if is_frontier and sub(text, pos, pos) ~= '[' then return {problem = "missing '[' after '%f' in pattern"} end
  local stop, problem = skip_item(text, pos)
  if not stop then return {problem = problem} end
  local class = new_class(sub(text, pos, stop - 1))
  if is_frontier then return {kind = 'frontier', class = class}, stop end
  if find(sub(text, stop, stop), '[*+?-]') then return {kind = sub(text, stop, stop), class = class}, stop + 1 end
  return {kind = 'single', class = class}, stop
end

local SCANNING_KINDS = {['*'] = true, ['+'] = true, ['-'] = true, balanced = true, reference = true}

local compiled = setmetatable({}, {__mode = 'v'})

-- Return the items of a pattern, from which a leading anchor has been removed. Matching it at one position of n bytes takes
-- at most `factor * (n + 1) ^ scans` steps. `factor` is infinite if Lua's matcher could raise an error.
local function compile(text)
  local pattern = compiled[text]
  if pattern then return pattern end
  local visible = sub(text, 1, (find(text, '\0', 1, true) or 0) - 1)
  local pos, captures, open = 1, 0, 0
  pattern = {text = visible, factor = #visible + 1, scans = 0}
  while pos and pos <= #visible do
    local item
    item, pos = read_item(visible, pos)
    pattern[#pattern + 1] = item
    if item.kind == '(' then captures, open = captures + 1, open + (item.is_position and 0 or 1) end
    if item.kind == ')' then open = open - 1 end
    if item.kind == '?' then pattern.factor = pattern.factor * 2 end
    if SCANNING_KINDS[item.kind or ''] then pattern.scans = pattern.scans + 1 end
    if item.problem or item.kind == 'reference' or open < 0 then pattern.factor = 1 / 0 end
  end
  if open > 0 or captures > CAPTURES_MAX or #pattern >= DEPTH_MAX then pattern.factor = 1 / 0 end
  compiled[text] = pattern
  return pattern
end

-- Matching: each function returns the position after the match, or nil ----------------------------------------------------

-- A matcher has the `subject`, the `pattern`, and for each of its `count` captures an entry in `starts` and in `sizes`.
local match_from

local function match_capture(matcher, at, index, depth)
  local item, sizes, number = matcher.pattern[index], matcher.sizes, matcher.count
  if item.kind == '(' then
    if number == CAPTURES_MAX then raise_error('too many captures') end
    matcher.count, matcher.starts[number + 1], sizes[number + 1] = number + 1, at, item.is_position and POSITION or OPEN
    at = match_from(matcher, at, index + 1, depth + 1)
    if not at then matcher.count = number end
    return at
  end
  while number > 0 and sizes[number] ~= OPEN do number = number - 1 end
  if number == 0 then raise_error('invalid pattern capture') end
  sizes[number] = at - matcher.starts[number]
  at = match_from(matcher, at, index + 1, depth + 1)
  if not at then sizes[number] = OPEN end
  return at
end

local function match_repeated(matcher, at, index, depth)
  local subject, item = matcher.subject, matcher.pattern[index]
  local class, size, last = item.class, #subject, at
  if item.kind == '-' then
    for pos = at, size + 1 do
      local stop = match_from(matcher, pos, index + 1, depth + 1)
      if stop or pos > size or not class[byte(subject, pos)] then return stop end
    end
  end
  if item.kind == '?' and at < size then size = at end
  while last <= size and class[byte(subject, last)] do last = last + 1 end
  for pos = last, item.kind == '+' and at + 1 or at, -1 do
    local stop = match_from(matcher, pos, index + 1, depth + 1)
    if stop then return stop end
  end
end

local function match_balanced(subject, at, item)
  if byte(subject, at) ~= item.open then return nil end
  local open = 1
  for pos = at + 1, #subject do
    local code = byte(subject, pos)
    open = open + (code == item.close and -1 or code == item.open and 1 or 0)
    if open == 0 then return pos + 1 end
  end
end

local function match_reference(matcher, at, number)
  if number == 0 or number > matcher.count or matcher.sizes[number] == OPEN then raise_error('invalid capture index') end
  local subject, start, size = matcher.subject, matcher.starts[number], matcher.sizes[number]
  if size < 0 or at + size - 1 > #subject then return nil end
  return sub(subject, start, start + size - 1) == sub(subject, at, at + size - 1) and at + size or nil
end

function match_from(matcher, at, first, depth)
  if depth > DEPTH_MAX then raise_error('pattern too complex') end
  local subject, pattern = matcher.subject, matcher.pattern
  for index = first, #pattern do
    local item = pattern[index]
    local kind = item.kind
    if kind == 'single' then at = at <= #subject and item.class[byte(subject, at)] and at + 1
    elseif kind == '(' or kind == ')' then return (match_capture(matcher, at, index, depth))
    elseif kind == '$' then at = at > #subject and at
    elseif kind == 'balanced' then at = match_balanced(subject, at, item)
    elseif kind == 'reference' then at = match_reference(matcher, at, item.index)
    elseif kind == 'frontier' then
      at = not item.class[at > 1 and byte(subject, at - 1) or 0] and item.class[byte(subject, at) or 0] and at
    elseif kind then return (match_repeated(matcher, at, index, depth))
    else raise_error(item.problem) end
    if not at then return nil end
  end
  return at
end

-- Searching -------------------------------------------------------------------------------------------------------------

-- Return the first and last position and the captures of the first match from `start` on, or only at `start` if
-- `is_anchored`, in a list. The list is empty if there is no match. A capture that was never closed is false.
local function search(subject, text, start, is_anchored)
  local pattern, positions = compile(text), #subject - start + 2
  local steps = pattern.factor * positions ^ (pattern.scans + (is_anchored and 0 or 1))
  if steps <= STEPS_MAX and (is_anchored or byte(text) ~= 94 and find(text, '^[^%z]*[%^$*+?.([%%-]')) then
    limits.count_work(steps / 1000)
    return {find(subject, is_anchored and '^' .. pattern.text or pattern.text, start)}
  end
  local matcher = {subject = subject, pattern = pattern, starts = {}, sizes = {}}
  for first = start, is_anchored and start or #subject + 1 do
    matcher.count = 0
    local stop = match_from(matcher, first, 1, 0)
    if stop then
      local found = {first, stop - 1}
      for number = 1, matcher.count do
        local at, size = matcher.starts[number], matcher.sizes[number]
        found[number + 2] = size == POSITION and at or size ~= OPEN and sub(subject, at, at + size - 1)
      end
      return found
    end
  end
  return {}
end

-- Like search for a plain string. Lua's function compares `text` at every position, so it gets only its beginning.
local function search_plain(subject, text, start)
  local prefix = sub(text, 1, 16)
  while true do
    local first = find(subject, prefix, start, true)
    limits.count_work(((first or #subject) - start + #text) / 16)
    if not first or first + #text - 1 > #subject then return {} end
    if #text == #prefix or sub(subject, first, first + #text - 1) == text then return {first, first + #text - 1} end
    start = first + 1
  end
end

-- Return a capture of a match. Without captures, the first one is the whole match.
local function get_capture(subject, found, number)
  local capture = found[number + 2]
  if capture == false then raise_error('unfinished capture') end
  if capture == nil and number > 1 then raise_error('invalid capture index') end
  return capture or sub(subject, found[1], found[2])
end

local function get_captures(subject, found)
  for number = 1, #found > 2 and #found - 2 or 1 do found[number + 2] = get_capture(subject, found, number) end
  return unpack(found, 3)
end

local function split_anchor(text)
  if byte(text) == 94 then return sub(text, 2), true end
  return text, false
end

-- The library -----------------------------------------------------------------------------------------------------------

local library = {}

local function check_search(name, ...)
  local subject, text, start = checks.string(name, 1, ...), checks.string(name, 2, ...), checks.integer(1, name, 3, ...)
  if start < 0 then start = start + #subject + 1 end
  return subject, text, start < 1 and 1 or start > #subject and #subject + 1 or start
end

function library.find(...)
  local subject, text, start = check_search('find', ...)
  local found
  if select(4, ...) or not find(text, '^[^%z]*[%^$*+?.([%%-]') then
    found = search_plain(subject, text, start)
  else
    local pattern, is_anchored = split_anchor(text)
    found = search(subject, pattern, start, is_anchored)
  end
  if not found[1] then return nil end
  for number = 1, #found - 2 do get_capture(subject, found, number) end
  return unpack(found)
end

function library.match(...)
  local subject, text, start = check_search('match', ...)
  local pattern, is_anchored = split_anchor(text)
  local found = search(subject, pattern, start, is_anchored)
  if not found[1] then return nil end
  return get_captures(subject, found)
end

function library.gmatch(...)
  local subject, text, start = checks.string('gmatch', 1, ...), checks.string('gmatch', 2, ...), 1
  return function()
    local found = start <= #subject + 1 and search(subject, text, start, false) or {}
    if not found[1] then return end
    start = found[2] + (found[2] < found[1] and 2 or 1)
    return get_captures(subject, found)
  end
end

library.gfind = library.gmatch

local function fill_template(subject, found, template)
  local parts, pos = {}, 1
  while true do
    local escape = find(template, '%', pos, true)
    parts[#parts + 1] = sub(template, pos, (escape or 0) - 1)
    if not escape then return concat(parts) end
    local code = byte(template, escape + 1) or 0
    parts[#parts + 1] = code == 48 and sub(subject, found[1], found[2])
      or code > 48 and code <= 57 and get_capture(subject, found, code - 48) or char(code)
    pos = escape + 2
  end
end

local function compute_replacement(subject, found, source)
  local value
  if type(source) == 'table' then value = source[get_capture(subject, found, 1)] else value = source(get_captures(subject, found)) end
  if not value then return sub(subject, found[1], found[2]) end
  if type(value) ~= 'string' and type(value) ~= 'number' then raise_error('invalid replacement value (a ' .. type(value) .. ')') end
  return value
end

function library.gsub(...)
  local subject, text, source = checks.string('gsub', 1, ...), checks.string('gsub', 2, ...), select(3, ...)
  local limit, replace = checks.int32(#subject + 1, 'gsub', 4, ...), compute_replacement
  if type(source) == 'string' or type(source) == 'number' then
    source, replace = tostring(source), fill_template
  elseif type(source) ~= 'table' and type(source) ~= 'function' then
    checks.argument_error('gsub', 3, 'string/function/table expected')
  end
  local pattern, is_anchored = split_anchor(text)
  if is_anchored and limit > 1 then limit = 1 end
  local parts, count, copied, start = {}, 0, 1, 1
  while count < limit and start <= #subject + 1 do
    local found = search(subject, pattern, start, is_anchored)
    if not found[1] then break end
    parts[2 * count + 1] = sub(subject, copied, found[1] - 1)
    parts[2 * count + 2] = replace(subject, found, source)
    count, copied, start = count + 1, found[2] + 1, found[2] + (found[2] < found[1] and 2 or 1)
  end
  parts[2 * count + 1] = sub(subject, copied)
  return concat(parts), count
end

return library
