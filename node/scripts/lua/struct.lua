-- The `struct` library. Its formats are defined at http://www.inf.puc-rio.br/~roberto/struct/.

local host, checks, binary = ...

local concat, find, floor, frexp, match, rep, reverse, sub = table.concat, string.find, math.floor, math.frexp, string.match,
  string.rep, string.reverse, string.sub
local tonumber, tostring, type, unpack = tonumber, tostring, type, unpack
local argument_error, raise_error = checks.argument_error, checks.raise_error

local INTEGER_SIZE_MAX, DEFAULT_ALIGNMENT = 32, 8
local SIZES = {b = 1, B = 1, h = 2, H = 2, l = 8, L = 8, T = 8, f = 4, d = 8, x = 1, s = 0}

local function bitwise_and(first, second)
  local result, bit = 0, 1
  while bit <= second do
    if floor(first / bit) % 2 == 1 and floor(second / bit) % 2 == 1 then result = result + bit end
    bit = bit * 2
  end
  return result
end

-- Return a function that takes the offset at which the next field starts unless it needs padding. It returns the field's
-- letter, size and padding, and a function that converts between its byte order and big-endian; or nil at the end.
local function parse_format(name, ...)
  local format = match(checks.string(name, 1, ...), '^[^%z]*')
  local pos, alignment, reorder = 1, 1, reverse

  local function read_size(fallback)
    local digits = match(format, '^%d*', pos)
    pos = pos + #digits
    if (tonumber(digits) or 0) >= 2 ^ 31 then raise_error('integral size overflow') end
    return tonumber(digits) or fallback
  end

  return function(offset)
    while pos <= #format do
      local letter = sub(format, pos, pos)
      local size = SIZES[letter]
      pos = pos + 1
      if letter == '<' or letter == '>' then
        reorder = letter == '<' and reverse or tostring
      elseif letter == '!' then
        alignment = read_size(DEFAULT_ALIGNMENT)
        if frexp(alignment) ~= 0.5 then raise_error('alignment ' .. alignment .. ' is not a power of 2') end
      elseif letter == 'c' then
        return letter, read_size(1), 0
      elseif letter == 'i' or letter == 'I' then
        size = read_size(4)
        if size > INTEGER_SIZE_MAX then raise_error('integral size ' .. size .. ' is larger than limit of ' .. INTEGER_SIZE_MAX) end
      elseif not size and letter ~= ' ' then
        argument_error(name, 1, "invalid format option '" .. letter .. "'")
      end
      if size then
        local mask = (size < alignment and size or alignment) - 1
        return letter, size, mask > 0 and bitwise_and(mask + 1 - bitwise_and(offset, mask), mask) or 0, reorder
      end
    end
  end
end

local library = {}

function library.pack(...)
  local read_field, args, parts, offset, position = parse_format('pack', ...), {...}, {}, 0, 2

  -- Return the next argument as `kind`, a string or a number. A missing argument is reported as nil.
  local function take_argument(kind)
    local value = args[position]
    local converted = kind == 'number' and tonumber(value)
      or kind == 'string' and (type(value) == 'string' or type(value) == 'number') and tostring(value)
    if not converted then argument_error('pack', position, kind .. ' expected, got ' .. type(value)) end
    position = position + 1
    return converted
  end

  while true do
    local letter, size, padding, reorder = read_field(offset)
    if not letter then return concat(parts) end
    local field = '\0'
    if letter == 's' then
      field = take_argument('string') .. '\0'
    elseif letter == 'c' then
      field = take_argument('string')
      if #field < size then argument_error('pack', position, 'string too short') end
      if size > 0 then field = sub(field, 1, size) end
    elseif letter == 'f' or letter == 'd' then
      field = reorder(binary.encode_float(take_argument('number'), size))
    elseif letter ~= 'x' then
      local number = take_argument('number')
      field = reorder(binary.encode_integer(number >= 2 ^ 63 and number < 2 ^ 64 and number or checks.truncate(number), size))
    end
    parts[#parts + 1] = rep('\0', padding) .. field
    offset = offset + padding + #field
  end
end

function library.unpack(...)
  local read_field, data = parse_format('unpack', ...), checks.string('unpack', 2, ...)
  local offset, results = checks.integer(1, 'unpack', 3, ...) - 1, {}
  if offset < 0 then argument_error('unpack', 3, 'offset must be 1 or greater') end
  while true do
    local letter, size, padding, reorder = read_field(offset)
    if not letter then break end
    offset = offset + padding
    if offset + size > #data then argument_error('unpack', 2, 'data string too short') end
    if letter == 'c' and size == 0 then
      size = checks.truncate(tonumber(results[#results]) or raise_error("format 'c0' needs a previous size"))
      if size < 0 or offset + size > #data then argument_error('unpack', 2, 'data string too short') end
      results[#results] = nil
    end
    if letter ~= 'x' and #results >= host.RESULTS_MAX then raise_error('stack overflow (too many results)') end
    if letter == 's' then size = (find(data, '\0', offset + 1, true) or raise_error('unfinished string in data')) - offset end
    local field = sub(data, offset + 1, offset + size - (letter == 's' and 1 or 0))
    if letter == 'f' or letter == 'd' then field = binary.decode_float(reorder(field))
    elseif letter == 'x' then field = nil
    elseif letter ~= 'c' and letter ~= 's' then field = binary.decode_integer(reorder(field), find(letter, '%l')) end
    results[#results + 1], offset = field, offset + size
  end
  results[#results + 1] = offset + 1
  return unpack(results)
end

function library.size(...)
  local read_field, total = parse_format('size', ...), 0
  while true do
    local letter, size, padding = read_field(total)
    if not letter then return total end
    if letter == 's' then argument_error('size', 1, "option 's' has no fixed size") end
    if letter == 'c' and size == 0 then argument_error('size', 1, "option 'c0' has no fixed size") end
    total = total + padding + size
  end
end

return library
