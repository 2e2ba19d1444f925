-- The `cmsgpack` library: MessagePack (https://github.com/msgpack/msgpack/blob/master/spec.md), as lua-cmsgpack encodes it.

local host, raise_error = ...

local byte, char, concat, floor, next, select, sub, type, unpack = string.byte, string.char, table.concat, math.floor, next,
  select, string.sub, type, unpack

local MAX_DEPTH = 16

-- Packing ---------------------------------------------------------------------------------------------------------------

-- Encode an unsigned `number` as `size` big-endian bytes.
local function encode_big_endian(number, size)
  if size == 1 then return char(number) end
  local bytes = {}
  for pos = size, 1, -1 do
    bytes[pos] = number % 256
    number = floor(number / 256)
  end
  return char(unpack(bytes))
end

local function encode_integer(out, number)
  local text
  if number >= 0 then
    if number < 128 then text = char(number)
    elseif number < 2 ^ 8 then text = '\204' .. char(number)
    elseif number < 2 ^ 16 then text = '\205' .. encode_big_endian(number, 2)
    elseif number < 2 ^ 32 then text = '\206' .. encode_big_endian(number, 4)
    else text = '\207' .. encode_big_endian(number, 8) end
  elseif number >= -32 then text = char(256 + number)
  elseif number >= -2 ^ 7 then text = '\208' .. char(256 + number)
  elseif number >= -2 ^ 15 then text = '\209' .. encode_big_endian(2 ^ 16 + number, 2)
  elseif number >= -2 ^ 31 then text = '\210' .. encode_big_endian(2 ^ 32 + number, 4)
  else text = '\211' .. host.signed_bytes(number) end
  out[#out + 1] = text
end

-- Append the header of a string, array or map. A `count` below `fix_limit` is added to `fix_marker`.
local function encode_header(out, count, fix_marker, fix_limit, marker8, marker16, marker32)
  if count < fix_limit then out[#out + 1] = char(fix_marker + count)
  elseif marker8 and count < 2 ^ 8 then out[#out + 1] = char(marker8, count)
  elseif count < 2 ^ 16 then out[#out + 1] = char(marker16) .. encode_big_endian(count, 2)
  else out[#out + 1] = char(marker32) .. encode_big_endian(count, 4) end
end

-- Return the length of `tbl` if it is an array (otherwise nil), and its number of entries.
local function get_array_length(tbl)
  local count, max_index = 0, 0
  for key in next, tbl do
    count = count + 1
    if max_index and type(key) == 'number' and key > 0 and key % 1 == 0 then
      if key > max_index then max_index = key end
    else
      max_index = nil
    end
  end
  return max_index == count and count or nil, count
end

local encode_value

local function encode_table(out, tbl, depth)
  local items, pairs_count = get_array_length(tbl)
  if items then
    encode_header(out, items, 0x90, 16, nil, 0xDC, 0xDD)
    for pos = 1, items do encode_value(out, tbl[pos], depth) end
  else
    encode_header(out, pairs_count, 0x80, 16, nil, 0xDE, 0xDF)
    for key, value in next, tbl do
      encode_value(out, key, depth)
      encode_value(out, value, depth)
    end
  end
end

function encode_value(out, value, depth)
  local kind = type(value)
  if kind == 'string' then
    encode_header(out, #value, 0xA0, 32, 0xD9, 0xDA, 0xDB)
    out[#out + 1] = value
  elseif kind == 'number' then
    if value % 1 == 0 and value >= -2 ^ 63 and value < 2 ^ 63 then
      encode_integer(out, value)
    else
      out[#out + 1] = host.float_bytes(value)
    end
  elseif kind == 'boolean' then
    out[#out + 1] = value and '\195' or '\194'
  elseif kind == 'table' and depth < MAX_DEPTH then
    encode_table(out, value, depth + 1)
  else
    out[#out + 1] = '\192'
  end
end

local function pack(...)
  local count = select('#', ...)
  if count == 0 then raise_error("bad argument #0 to 'pack' (MessagePack pack needs input.)") end
  local out = {}
  for pos = 1, count do encode_value(out, (select(pos, ...)), 0) end
  return concat(out)
end

-- Unpacking -------------------------------------------------------------------------------------------------------------

local function check_available(text, pos, size)
  if pos + size - 1 > #text then raise_error('Missing bytes in input.') end
end

local function read_unsigned(text, pos, size)
  check_available(text, pos, size)
  local number = 0
  for index = pos, pos + size - 1 do number = number * 256 + byte(text, index) end
  return number
end

local read_value

local function read_string(text, pos, size)
  check_available(text, pos, size)
  return sub(text, pos, pos + size - 1), pos + size
end

local function read_array(text, pos, count)
  local items = {}
  for index = 1, count do items[index], pos = read_value(text, pos) end
  return items, pos
end

local function read_map(text, pos, count)
  local map, key, value = {}, nil, nil
  for _ = 1, count do
    key, pos = read_value(text, pos)
    value, pos = read_value(text, pos)
    if key == nil then raise_error('table index is nil') end
    map[key] = value
  end
  return map, pos
end

local function make_unsigned_reader(size)
  return function(text, pos) return read_unsigned(text, pos, size), pos + size end
end

local function make_signed_reader(size)
  return function(text, pos)
    check_available(text, pos, size)
    return host.number_from(sub(text, pos, pos + size - 1), 'i'), pos + size
  end
end

local function make_float_reader(size)
  return function(text, pos)
    check_available(text, pos, size)
    return host.number_from(sub(text, pos, pos + size - 1), 'f'), pos + size
  end
end

local function make_sized_reader(size, read_body)
  return function(text, pos) return read_body(text, pos + size, read_unsigned(text, pos, size)) end
end

local readers = {
  [0xC0] = function(_, pos) return nil, pos end,
  [0xC2] = function(_, pos) return false, pos end,
  [0xC3] = function(_, pos) return true, pos end,
  [0xCA] = make_float_reader(4), [0xCB] = make_float_reader(8),
  [0xCC] = make_unsigned_reader(1), [0xCD] = make_unsigned_reader(2), [0xCE] = make_unsigned_reader(4),
  [0xCF] = function(text, pos)
    check_available(text, pos, 8)
    return host.number_from(sub(text, pos, pos + 7), 'u'), pos + 8
  end,
  [0xD0] = make_signed_reader(1), [0xD1] = make_signed_reader(2), [0xD2] = make_signed_reader(4), [0xD3] = make_signed_reader(8),
  [0xD9] = make_sized_reader(1, read_string), [0xDA] = make_sized_reader(2, read_string), [0xDB] = make_sized_reader(4, read_string),
  [0xDC] = make_sized_reader(2, read_array), [0xDD] = make_sized_reader(4, read_array),
  [0xDE] = make_sized_reader(2, read_map), [0xDF] = make_sized_reader(4, read_map),
}

-- Read the value at `pos`. Return it and the next position.
function read_value(text, pos)
  local head = byte(text, pos)
  if not head then raise_error('Missing bytes in input.') end
  if head < 0x80 then return head, pos + 1 end
  if head >= 0xE0 then return head - 256, pos + 1 end
  if head < 0x90 then return read_map(text, pos + 1, head - 0x80) end
  if head < 0xA0 then return read_array(text, pos + 1, head - 0x90) end
  if head < 0xC0 then return read_string(text, pos + 1, head - 0xA0) end
  local reader = readers[head]
  if not reader then raise_error('Bad data format in input.') end
  return reader(text, pos + 1)
end

local function check_string(text, name)
  if type(text) == 'number' then return text .. '' end
  if type(text) ~= 'string' then
    raise_error("bad argument #1 to '" .. name .. "' (string expected, got " .. (text == nil and 'no value' or type(text)) .. ')')
  end
  return text
end

-- Unpack up to `limit` values, skipping `offset` bytes. Return the next offset (-1 at the end), then the values.
-- If `limit` and `offset` are both 0, return all values without an offset.
local function unpack_values(text, limit, offset)
  if offset < 0 or limit < 0 then
    raise_error('Invalid request to unpack with offset of ' .. offset .. ' and limit of ' .. #text .. '.')
  end
  if offset > #text then raise_error('Start offset ' .. offset .. ' greater than input length ' .. #text .. '.') end
  local results, count, pos, all = {}, 0, offset + 1, limit == 0 and offset == 0
  while pos <= #text and (all or count < limit) do
    count = count + 1
    results[count], pos = read_value(text, pos)
  end
  if all then return unpack(results, 1, count) end
  return pos > #text and -1 or pos - 1, unpack(results, 1, count)
end

return {
  _NAME = 'cmsgpack', _VERSION = 'lua-cmsgpack 0.4.0', _COPYRIGHT = '', _DESCRIPTION = 'MessagePack for Lua',
  pack = pack,
  unpack = function(text) return unpack_values(check_string(text, 'unpack'), 0, 0) end,
  unpack_one = function(text, offset) return unpack_values(check_string(text, 'unpack_one'), 1, offset or 0) end,
  unpack_limit = function(text, limit, offset) return unpack_values(check_string(text, 'unpack_limit'), limit, offset or 0) end,
}
