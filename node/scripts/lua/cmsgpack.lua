-- The `cmsgpack` library: MessagePack (https://github.com/msgpack/msgpack/blob/master/spec.md), as lua-cmsgpack encodes it.

local host, checks, limits, binary = ...

local byte, char, concat, next, rawget, rawset, select, sub, type, unpack = string.byte, string.char, table.concat, next, rawget,
  rawset, select, string.sub, type, unpack
local encode_big_endian, raise_error = binary.encode_integer, checks.raise_error

local MAX_DEPTH = 16

-- Packing ---------------------------------------------------------------------------------------------------------------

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
  else text = '\211' .. encode_big_endian(number, 8) end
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
    for pos = 1, items do encode_value(out, rawget(tbl, pos), depth) end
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
  out.count_value()
  if kind == 'string' then
    encode_header(out, #value, 0xA0, 32, 0xD9, 0xDA, 0xDB)
    out[#out + 1] = value
  elseif kind == 'number' then
    if value % 1 == 0 and value >= -2 ^ 63 and value < 2 ^ 63 then
      encode_integer(out, value)
    else
      local single = binary.encode_float(value, 4)
      out[#out + 1] = binary.decode_float(single) == value and '\202' .. single or '\203' .. binary.encode_float(value, 8)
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
  local values, count = {...}, select('#', ...)
  if count == 0 then checks.argument_error('pack', 0, 'MessagePack pack needs input.') end
  local out = {count_value = limits.new_value_counter()}
  for pos = 1, count do encode_value(out, values[pos], 0) end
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

local function read_array(text, pos, count, slots)
  local items = {}
  for index = 1, count do items[index], pos = read_value(text, pos, slots + 1) end
  return items, pos
end

local function read_map(text, pos, count, slots)
  local map, key, value = {}, nil, nil
  for _ = 1, count do
    key, pos = read_value(text, pos, slots + 2)
    value, pos = read_value(text, pos, slots + 2)
    rawset(map, key, value) -- a C function, so that the error for an invalid key names no position
  end
  return map, pos
end

-- Return a reader for a number of `size` bytes, which `decode` converts with the given `option`.
local function make_number_reader(size, decode, option)
  return function(text, pos)
    check_available(text, pos, size)
    return decode(sub(text, pos, pos + size - 1), option), pos + size
  end
end

local function make_sized_reader(size, read_body)
  return function(text, pos, slots) return read_body(text, pos + size, read_unsigned(text, pos, size), slots) end
end

local readers = {
  [0xC0] = function(_, pos) return nil, pos end,
  [0xC2] = function(_, pos) return false, pos end,
  [0xC3] = function(_, pos) return true, pos end,
  [0xCA] = make_number_reader(4, binary.decode_float), [0xCB] = make_number_reader(8, binary.decode_float),
  [0xD9] = make_sized_reader(1, read_string), [0xDA] = make_sized_reader(2, read_string), [0xDB] = make_sized_reader(4, read_string),
  [0xDC] = make_sized_reader(2, read_array), [0xDD] = make_sized_reader(4, read_array),
  [0xDE] = make_sized_reader(2, read_map), [0xDF] = make_sized_reader(4, read_map),
}

for width = 0, 3 do
  readers[0xCC + width] = make_number_reader(2 ^ width, binary.decode_integer, false)
  readers[0xD0 + width] = make_number_reader(2 ^ width, binary.decode_integer, true)
end

-- Read the value at `pos`. Return it and the next position. `slots` is the number of slots that earlier results and
-- enclosing tables need on the native engine's stack.
function read_value(text, pos, slots)
  if slots >= host.RESULTS_MAX then
    raise_error('stack overflow (too many values or nested tables; use unpack_limit for many values)')
  end
  local head = byte(text, pos)
  if not head then raise_error('Missing bytes in input.') end
  if head < 0x80 then return head, pos + 1 end
  if head >= 0xE0 then return head - 256, pos + 1 end
  if head < 0x90 then return read_map(text, pos + 1, head - 0x80, slots) end
  if head < 0xA0 then return read_array(text, pos + 1, head - 0x90, slots) end
  if head < 0xC0 then return read_string(text, pos + 1, head - 0xA0) end
  local reader = readers[head]
  if not reader then raise_error('Bad data format in input.') end
  return reader(text, pos + 1, slots)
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
    results[count], pos = read_value(text, pos, count - 1)
  end
  if all then return unpack(results, 1, count) end
  return pos > #text and -1 or pos - 1, unpack(results, 1, count)
end

return {
  pack = pack,
  unpack = function(...) return unpack_values(checks.string('unpack', 1, ...), 0, 0) end,
  unpack_one = function(...)
    return unpack_values(checks.string('unpack_one', 1, ...), 1, checks.int32(0, 'unpack_one', 2, ...))
  end,
  unpack_limit = function(...)
    local name = 'unpack_limit'
    return unpack_values(checks.string(name, 1, ...), checks.int32(nil, name, 2, ...), checks.int32(0, name, 3, ...))
  end,
}
