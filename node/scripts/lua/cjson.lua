-- The `cjson` library, with the limits, options and errors of lua-cjson 2.1 (https://kyne.au/~mark/software/lua-cjson-manual.html).

local checks, limits, null = ...

local byte, char, concat, find, floor, format, gsub, lower, next, rawget, select, sub, tonumber, tostring, type = string.byte,
  string.char, table.concat, string.find, math.floor, string.format, string.gsub, string.lower, next, rawget, select,
  string.sub, tonumber, tostring, type

local argument_error, getmetatable, match, raise_error = checks.argument_error, debug.getmetatable, string.match, checks.raise_error

local NESTING_MAX = 3000 -- whatever the options allow
local ARRAY_MARK = '__is_cjson_array'

-- Encoding --------------------------------------------------------------------------------------------------------------

local escapes = {['"'] = '\\"', ['\\'] = '\\\\', ['/'] = '\\/', ['\b'] = '\\b', ['\t'] = '\\t', ['\n'] = '\\n', ['\f'] = '\\f',
  ['\r'] = '\\r', ['\127'] = '\\u007f'}
for code = 0, 31 do
  escapes[char(code)] = escapes[char(code)] or format('\\u%04x', code)
end

local function quote_string(text)
  if find(text, '[%c"\\/\127%z]') then text = gsub(text, '[%c"\\/\127%z]', escapes) end
  return '"' .. text .. '"'
end

local function raise_encode_error(value, reason)
  raise_error('Cannot serialise ' .. type(value) .. ': ' .. reason)
end

-- Return the length of `tbl` if it is encoded as an array, or nil if it is encoded as an object.
local function get_array_length(tbl, options)
  local count, max_index, meta = 0, 0, getmetatable(tbl)
  if meta and rawget(meta, ARRAY_MARK) then return #tbl end
  for key in next, tbl do
    if type(key) ~= 'number' or key <= 0 or key >= 2 ^ 31 or key % 1 ~= 0 then return nil end
    if key > max_index then max_index = key end
    count = count + 1
  end
  if options.sparse_ratio > 0 and max_index > count * options.sparse_ratio and max_index > options.sparse_safe then
    if not options.sparse_convert then raise_encode_error(tbl, 'excessively sparse array') end
    return nil
  end
  return count > 0 and max_index or nil
end

local encode_value

local function format_number(number, options)
  if number ~= number or number == 1 / 0 or number == -1 / 0 then
    if options.encode_invalid == 'null' then return 'null' end
    if not options.encode_invalid then raise_encode_error(number, 'must not be NaN or Inf') end
    return number ~= number and 'nan' or number > 0 and 'inf' or '-inf'
  end
  return format('%.' .. options.precision .. 'g', number)
end

local function encode_array(out, tbl, count, options, depth)
  out[#out + 1] = '['
  for pos = 1, count do
    if pos > 1 then out[#out + 1] = ',' end
    encode_value(out, rawget(tbl, pos), options, depth)
  end
  out[#out + 1] = ']'
end

local function encode_object(out, tbl, options, depth)
  local separator = '{'
  for key, value in next, tbl do
    if type(key) == 'string' then
      out[#out + 1] = separator .. quote_string(key) .. ':'
    elseif type(key) == 'number' then
      out[#out + 1] = separator .. '"' .. format_number(key, options) .. '":'
    else
      raise_encode_error(key, 'table key must be a number or string')
    end
    encode_value(out, value, options, depth)
    separator = ','
  end
  out[#out + 1] = separator == '{' and '{}' or '}'
end

function encode_value(out, value, options, depth)
  local kind = type(value)
  out.count_value()
  if kind == 'string' then
    out[#out + 1] = quote_string(value)
  elseif kind == 'number' then
    out[#out + 1] = format_number(value, options)
  elseif kind == 'table' then
    depth = depth + 1
    if depth > options.encode_depth or depth > NESTING_MAX then
      raise_error('Cannot serialise, excessive nesting (' .. depth .. ')')
    end
    local count = get_array_length(value, options)
    if count then
      encode_array(out, value, count, options, depth)
    else
      encode_object(out, value, options, depth)
    end
  elseif kind == 'boolean' then
    out[#out + 1] = value and 'true' or 'false'
  elseif value == nil or value == null then
    out[#out + 1] = 'null'
  else
    raise_encode_error(value, 'type not supported')
  end
end

-- Decoding --------------------------------------------------------------------------------------------------------------

local unescapes = {['"'] = '"', ['\\'] = '\\', ['/'] = '/', b = '\b', t = '\t', n = '\n', f = '\f', r = '\r'}

local token_names = {['{'] = 'T_OBJ_BEGIN', ['}'] = 'T_OBJ_END', ['['] = 'T_ARR_BEGIN', [']'] = 'T_ARR_END', [':'] = 'T_COLON',
  [','] = 'T_COMMA', ['"'] = 'T_STRING'}

local function encode_utf8(code)
  if code < 0x80 then return char(code) end
  if code < 0x800 then return char(0xC0 + floor(code / 64), 0x80 + code % 64) end
  if code < 0x10000 then return char(0xE0 + floor(code / 4096), 0x80 + floor(code / 64) % 64, 0x80 + code % 64) end
  return char(0xF0 + floor(code / 262144), 0x80 + floor(code / 4096) % 64, 0x80 + floor(code / 64) % 64, 0x80 + code % 64)
end

-- Decode the \uXXXX escape at `pos`. Return its UTF-8 bytes and the length of the escape, or nil if it is invalid.
local function read_unicode_escape(text, pos)
  local code = tonumber((find(text, '^%x%x%x%x', pos + 2)) and sub(text, pos + 2, pos + 5) or 'x', 16)
  if not code then return nil end
  if code >= 0xD800 and code < 0xE000 then
    if code >= 0xDC00 or not find(text, '^\\u%x%x%x%x', pos + 6) then return nil end
    local second = tonumber(sub(text, pos + 8, pos + 11), 16)
    if second < 0xDC00 or second >= 0xE000 then return nil end
    return encode_utf8((code - 0xD800) * 1024 + second - 0xDC00 + 0x10000), 12
  end
  return encode_utf8(code), 6
end

-- Read the string whose opening quote is at `pos`. Return it and the next position, or nil, a message and a position.
local function read_string(text, pos)
  local stop = find(text, '["\\%z]', pos + 1)
  if stop and byte(text, stop) == 34 then return sub(text, pos + 1, stop - 1), stop + 1 end
  local parts, from = {}, pos + 1
  while true do
    stop = find(text, '["\\%z]', from)
    if not stop or byte(text, stop) == 0 then return nil, 'unexpected end of string', stop or #text + 1 end
    parts[#parts + 1] = sub(text, from, stop - 1)
    if byte(text, stop) == 34 then return concat(parts), stop + 1 end
    local character = sub(text, stop + 1, stop + 1)
    local decoded, size = unescapes[character], 2
    if character == 'u' then
      decoded, size = read_unicode_escape(text, stop)
      if not decoded then return nil, 'invalid unicode escape code', stop end
    elseif not decoded then
      return nil, 'invalid escape code', stop
    end
    parts[#parts + 1] = decoded
    from = stop + size
  end
end

local function is_nonstandard_number(text, pos)
  return find(text, '^%-?0[xX%d]', pos) or find(text, '^%+', pos) or find(lower(sub(text, pos, pos + 3)), '^%-?inf')
    or find(lower(sub(text, pos, pos + 3)), '^%-?nan')
end

-- Read the number at `pos` as C's strtod does. Return it and the next position, or nothing if it is invalid.
local function read_number(text, pos)
  local start = match(text, '^[+-]?()', pos)
  local word = lower(sub(text, start, start + 7))
  local stop
  if find(word, '^inf') then
    stop = start + (word == 'infinity' and 8 or 3)
  elseif find(word, '^nan') then
    stop = match(text, '^%([%w_]*%)()', start + 3) or start + 3
    return tonumber(sub(text, pos, start + 2)), stop
  elseif find(word, '^0x%.?%x') then
    stop = match(text, '^%x*%.?%x*()', start + 2)
    stop = match(text, '^[pP][+-]?%d+()', stop) or stop
  elseif find(word, '^%.?%d') then
    stop = match(text, '^%d*%.?%d*()', start)
    stop = match(text, '^[eE][+-]?%d+()', stop) or stop
  end
  if stop then return tonumber(sub(text, pos, stop - 1)), stop end
end

-- Return the name of the token at `pos` for an error message, and for an invalid string the position of the error.
local function describe_token(text, pos, options)
  local character = sub(text, pos, pos)
  if character == '' or character == '\0' then return 'T_END' end
  if character == '"' then
    local value, message, error_pos = read_string(text, pos)
    if value then return 'T_STRING' end
    return message, error_pos
  end
  if token_names[character] then return token_names[character] end
  if find(text, '^[%-%d]', pos) then
    if not options.decode_invalid and is_nonstandard_number(text, pos) then return 'invalid number' end
    return read_number(text, pos) and 'T_NUMBER' or 'invalid number'
  end
  if find(text, '^true', pos) or find(text, '^false', pos) then return 'T_BOOLEAN' end
  if find(text, '^null', pos) then return 'T_NULL' end
  if options.decode_invalid and is_nonstandard_number(text, pos) then
    return read_number(text, pos) and 'T_NUMBER' or 'invalid number'
  end
  return 'invalid token'
end

local function raise_expected(what, text, pos, options)
  pos = find(text, '[^ \t\r\n]', pos) or #text + 1
  local token, error_pos = describe_token(text, pos, options)
  raise_error('Expected ' .. what .. ' but found ' .. token .. ' at character ' .. (error_pos or pos))
end

local read_value

local function check_depth(pos, options, depth)
  if depth > options.decode_depth or depth > NESTING_MAX then
    raise_error('Found too many nested data structures (' .. depth .. ') at character ' .. pos)
  end
end

local function read_object(text, pos, options, depth)
  check_depth(pos, options, depth)
  local object = {}
  pos = find(text, '[^ \t\r\n]', pos + 1) or #text + 1
  if byte(text, pos) == 125 then return object, pos + 1 end
  while true do
    local key, value, stop
    if byte(text, pos) == 34 then key, stop = read_string(text, pos) end
    if not key then raise_expected('object key string', text, pos, options) end
    pos = find(text, '[^ \t\r\n]', stop) or #text + 1
    if byte(text, pos) ~= 58 then raise_expected('colon', text, pos, options) end
    value, pos = read_value(text, pos + 1, options, depth)
    object[key] = value
    pos = find(text, '[^ \t\r\n]', pos) or #text + 1
    local character = byte(text, pos)
    if character == 125 then return object, pos + 1 end
    if character ~= 44 then raise_expected('comma or object end', text, pos, options) end
    pos = find(text, '[^ \t\r\n]', pos + 1) or #text + 1
  end
end

local function read_array(text, pos, options, depth)
  check_depth(pos, options, depth)
  local items, count = setmetatable({}, options.array_metatable), 0
  pos = find(text, '[^ \t\r\n]', pos + 1) or #text + 1
  if byte(text, pos) == 93 then return items, pos + 1 end
  while true do
    count = count + 1
    items[count], pos = read_value(text, pos, options, depth)
    pos = find(text, '[^ \t\r\n]', pos) or #text + 1
    local character = byte(text, pos)
    if character == 93 then return items, pos + 1 end
    if character ~= 44 then raise_expected('comma or array end', text, pos, options) end
    pos = pos + 1
  end
end

-- Read the JSON value at `pos`. Return it and the next position.
function read_value(text, pos, options, depth)
  pos = find(text, '[^ \t\r\n]', pos) or #text + 1
  local character = byte(text, pos)
  if character == 34 then
    local value, stop = read_string(text, pos)
    if value then return value, stop end
  elseif character == 123 then
    return read_object(text, pos, options, depth + 1)
  elseif character == 91 then
    return read_array(text, pos, options, depth + 1)
  elseif character == 116 and find(text, '^true', pos) then
    return true, pos + 4
  elseif character == 102 and find(text, '^false', pos) then
    return false, pos + 5
  elseif character == 110 and find(text, '^null', pos) then
    return null, pos + 4
  elseif character and (options.decode_invalid or not is_nonstandard_number(text, pos))
      and (character == 45 or character >= 48 and character <= 57 or is_nonstandard_number(text, pos)) then
    local number, stop = read_number(text, pos)
    if number then return number, stop end
  end
  raise_expected('value', text, pos, options)
end

-- The module ------------------------------------------------------------------------------------------------------------

local SWITCHES = {off = false, on = true, null = 'null'}

-- Return the functions of a library with the default options.
return function()
  local options = {
    sparse_convert = false, sparse_ratio = 2, sparse_safe = 10, encode_depth = 1000, decode_depth = 1000, precision = 14,
    encode_invalid = false, decode_invalid = true, keep_buffer = true, marks_arrays = false,
  }
  local module = {}

  function module.encode(...)
    if select('#', ...) ~= 1 then argument_error('encode', 1, 'expected 1 argument') end
    local out = {count_value = limits.new_value_counter()}
    encode_value(out, (...), options, 0)
    return concat(out)
  end

  function module.decode(...)
    if select('#', ...) ~= 1 then argument_error('decode', 1, 'expected 1 argument') end
    local text = checks.string('decode', 1, ...)
    if #text >= 2 and (byte(text, 1) == 0 or byte(text, 2) == 0) then
      raise_error('JSON parser does not support UTF-16 or UTF-32')
    end
    -- A new metatable, so that a script that changes it affects no other.
    options.array_metatable = options.marks_arrays and {[ARRAY_MARK] = true} or nil
    local value, pos = read_value(text, 1, options, 0)
    pos = find(text, '[^ \t\r\n]', pos)
    if pos and byte(text, pos) ~= 0 then raise_expected('the end', text, pos, options) end
    return value
  end

  local function check_count(name, count, ...)
    if select('#', ...) > count then argument_error(name, count + 1, 'found too many arguments') end
  end

  -- Set the option `field` to an argument unless that is nil, and return the option's value.
  local function integer_option(field, low, high, name, position, ...)
    local value = checks.int32(options[field], name, position, ...)
    if value < low or value > high then argument_error(name, 1, 'expected integer between ' .. low .. ' and ' .. high) end
    options[field] = value
    return value
  end

  -- Like integer_option, for a first argument that is a boolean, "on", "off", or for one option "null".
  local function switch_option(field, name, value)
    if value ~= nil and type(value) ~= 'boolean' then
      local text = match(checks.string(name, 1, value), '^[^%z]*')
      value = SWITCHES[text]
      if value == nil or value == 'null' and field ~= 'encode_invalid' then
        argument_error(name, 1, "invalid option '" .. text .. "'")
      end
    end
    if value ~= nil then options[field] = value end
    return options[field]
  end

  for name, field in next, {encode_max_depth = 'encode_depth', decode_max_depth = 'decode_depth', encode_number_precision = 'precision'} do
    module[name] = function(...)
      check_count(name, 1, ...)
      return (integer_option(field, 1, field == 'precision' and 14 or 2 ^ 31 - 1, name, 1, ...))
    end
  end

  for name, field in next, {
    encode_keep_buffer = 'keep_buffer', encode_invalid_numbers = 'encode_invalid', decode_invalid_numbers = 'decode_invalid',
    decode_array_with_array_mt = 'marks_arrays',
  } do
    module[name] = function(...)
      check_count(name, 1, ...)
      return (switch_option(field, name, ...))
    end
  end

  function module.encode_sparse_array(...)
    local name = 'encode_sparse_array'
    check_count(name, 3, ...)
    return switch_option('sparse_convert', name, ...), integer_option('sparse_ratio', 0, 2 ^ 31 - 1, name, 2, ...),
      (integer_option('sparse_safe', 0, 2 ^ 31 - 1, name, 3, ...))
  end

  return module
end
