-- Converts between RESP and Lua: a command's reply becomes a Lua value, and a script's result becomes a reply.

local host, checks, limits = ...

local byte, concat, find, gsub, sub, tonumber = string.byte, table.concat, string.find, string.gsub, string.sub, tonumber
local type, rawget, next = type, rawget, next
local format = string.format

-- Reading ---------------------------------------------------------------------------------------------------------------

local read_value

local function read_items(text, pos, count)
  local items = {}
  for index = 1, count do items[index], pos = read_value(text, pos) end
  return items, pos
end

local readers = {
  ['$'] = function(text, pos, line)
    local size = tonumber(line)
    if size < 0 then return false, pos end
    return sub(text, pos, pos + size - 1), pos + size + 2
  end,
  [':'] = function(_, pos, line) return tonumber(line), pos end,
  ['+'] = function(_, pos, line) return {ok = line}, pos end,
  ['-'] = function(_, pos, line) return {err = line}, pos end,
  ['_'] = function(_, pos) return nil, pos end,
  ['#'] = function(_, pos, line) return line == 't', pos end,
  [','] = function(_, pos, line)
    return {double = tonumber(line)}, pos
  end,
  ['('] = function(_, pos, line) return {big_number = line}, pos end,
  ['='] = function(text, pos, line)
    local size = tonumber(line)
    return {verbatim_string = {format = sub(text, pos, pos + 2), string = sub(text, pos + 4, pos + size - 1)}}, pos + size + 2
  end,
  ['*'] = function(text, pos, line)
    local count = tonumber(line)
    if count < 0 then return false, pos end
    return read_items(text, pos, count)
  end,
  ['~'] = function(text, pos, line)
    local members, member = {}, nil
    for _ = 1, tonumber(line) do
      member, pos = read_value(text, pos)
      if member ~= nil then members[member] = true end
    end
    return {set = members}, pos
  end,
  ['%'] = function(text, pos, line)
    local map, key, value = {}, nil, nil
    for _ = 1, tonumber(line) do
      key, pos = read_value(text, pos)
      value, pos = read_value(text, pos)
      if key ~= nil then map[key] = value end
    end
    return {map = map}, pos
  end,
  ['|'] = function(text, pos, line)
    for _ = 1, 2 * tonumber(line) do _, pos = read_value(text, pos) end
    return read_value(text, pos)
  end,
}
readers['>'] = readers['*']

-- Read the RESP value at `pos`. Return it and the next position.
function read_value(text, pos)
  local stop = find(text, '\r\n', pos, true)
  return readers[sub(text, pos, pos)](text, stop + 2, sub(text, pos + 1, stop - 1))
end

-- Writing ---------------------------------------------------------------------------------------------------------------

local MAX_DEPTH = 4000
local MAPPING_DEPTH = 3 -- a map or set counts as this many levels, because it needs more of the native engine's stack

local function format_integer(number)
  if number > -2 ^ 31 and number < 2 ^ 31 then return format('%d', number) end
  return format('%.0f', checks.truncate(number)) -- %d converts to C's `long`, which has only 32 bits on Windows
end

local function format_double(number)
  if number == 0 then return format('%g', number) end -- Python would get an integer, which has no sign
  return host.format_double(number)
end

local function to_single_line(text)
  return (gsub(text, '[\r\n]', ' '))
end

local function trim_line_breaks(text)
  local last = #text
  while last > 0 and (byte(text, last) == 10 or byte(text, last) == 13) do last = last - 1 end
  return sub(text, 1, last)
end

local function write_bulk(out, text)
  out[#out + 1] = '$' .. #text .. '\r\n' .. text .. '\r\n'
end

local write_value

-- Tables with a special field, in the order in which Redis checks them: {field name, writer, required type of the field}.
local typed_tables = {
  {'err', function(out, text) out[#out + 1] = '-' .. to_single_line(trim_line_breaks(text)) .. '\r\n' end, 'string'},
  {'ok', function(out, text) out[#out + 1] = '+' .. to_single_line(text) .. '\r\n' end, 'string'},
  {'double', function(out, number, protocol)
    if protocol == 3 then out[#out + 1] = ',' .. format_double(number) .. '\r\n' else write_bulk(out, format_double(number)) end
  end, 'number'},
  {'map', function(out, map, protocol, script_protocol, depth)
    local head, count = #out + 1, 0
    out[head] = ''
    for key, value in next, map do
      write_value(out, key, protocol, script_protocol, depth + MAPPING_DEPTH)
      write_value(out, value, protocol, script_protocol, depth + MAPPING_DEPTH)
      count = count + 1
    end
    out[head] = protocol == 3 and '%' .. count .. '\r\n' or '*' .. 2 * count .. '\r\n'
  end, 'table'},
  {'set', function(out, members, protocol, script_protocol, depth)
    local head, count = #out + 1, 0
    out[head] = ''
    for member in next, members do
      write_value(out, member, protocol, script_protocol, depth + MAPPING_DEPTH)
      count = count + 1
    end
    out[head] = (protocol == 3 and '~' or '*') .. count .. '\r\n'
  end, 'table'},
  {'big_number', function(out, text, protocol)
    if protocol == 3 then out[#out + 1] = '(' .. to_single_line(text) .. '\r\n' else write_bulk(out, to_single_line(text)) end
  end, 'string'},
  {'verbatim_string', function(out, tbl, protocol)
    local text, kind = rawget(tbl, 'string'), rawget(tbl, 'format')
    if protocol == 3 then
      out[#out + 1] = '=' .. #text + 4 .. '\r\n' .. sub(kind .. '   ', 1, 3) .. ':' .. text .. '\r\n'
    else
      write_bulk(out, text)
    end
  end, 'table'},
}

local function write_table(out, tbl, protocol, script_protocol, depth)
  if depth > MAX_DEPTH then
    out[#out + 1] = '-ERR reached lua stack limit\r\n'
    return
  end
  for index = 1, #typed_tables do
    local kind = typed_tables[index]
    local value = rawget(tbl, kind[1])
    if value and type(value) == kind[3] and (kind[1] ~= 'verbatim_string' or type(rawget(value, 'string')) == 'string'
        and type(rawget(value, 'format')) == 'string') then
      return kind[2](out, value, protocol, script_protocol, depth)
    end
  end
  local head, count = #out + 1, 0
  out[head] = ''
  while true do
    local value = rawget(tbl, count + 1)
    if value == nil then break end
    count = count + 1
    write_value(out, value, protocol, script_protocol, depth + 1)
  end
  out[head] = '*' .. count .. '\r\n'
end

-- Append `value` to `out`. `protocol` is the client's RESP version, and `script_protocol` the one set by redis.setresp.
function write_value(out, value, protocol, script_protocol, depth)
  local kind = type(value)
  out.count_value()
  if kind == 'string' then
    out[#out + 1] = '$' .. #value .. '\r\n' .. value .. '\r\n'
  elseif kind == 'number' then
    out[#out + 1] = ':' .. format_integer(value) .. '\r\n'
  elseif kind == 'table' then
    write_table(out, value, protocol, script_protocol, depth)
  elseif kind == 'boolean' and (value or script_protocol == 3) then
    if script_protocol == 3 and protocol == 3 then
      out[#out + 1] = value and '#t\r\n' or '#f\r\n'
    else
      out[#out + 1] = value and ':1\r\n' or ':0\r\n'
    end
  else
    out[#out + 1] = protocol == 3 and '_\r\n' or '$-1\r\n'
  end
end

local function encode_reply(value, protocol, script_protocol)
  local out = {count_value = limits.new_value_counter()}
  write_value(out, value, protocol, script_protocol, 1)
  return concat(out)
end

return read_value, encode_reply
