-- The `bit` library: 32-bit integer operations, as defined by LuaBitOp (https://bitop.luajit.org/semantics.html).

local host, raise_error = ...
local bit_and, bit_or, bit_xor = host.both_bits, host.either_bits, host.one_bit

local floor, format, select, tonumber, type = math.floor, string.format, select, tonumber, type
local TWO_TO_32, TWO_TO_31 = 2 ^ 32, 2 ^ 31

-- Convert argument number `position` of the function `name` to an unsigned 32-bit integer, rounding half to even.
local function check_uint32(value, position, name)
  local number = type(value) == 'number' and value or type(value) == 'string' and tonumber(value)
  if not number then
    raise_error("bad argument #" .. position .. " to '" .. name .. "' (number expected, got "
      .. (value == nil and 'no value' or type(value)) .. ')')
  end
  if number % 1 ~= 0 then
    local rounded_down = floor(number)
    local fraction = number - rounded_down
    number = (fraction > 0.5 or fraction == 0.5 and rounded_down % 2 == 1) and rounded_down + 1 or rounded_down
  end
  number = number % TWO_TO_32
  return number == number and number or 0
end

local function to_signed(number)
  return number >= TWO_TO_31 and number - TWO_TO_32 or number
end

local function make_variadic(name, combine)
  return function(first, ...)
    local result = check_uint32(first, 1, name)
    for position = 1, select('#', ...) do
      result = combine(result, check_uint32(select(position, ...), position + 1, name))
    end
    return to_signed(result)
  end
end

-- Build a shift or rotation. `operation` takes an unsigned number and a count from 0 to 31.
local function make_shift(name, operation)
  return function(value, n)
    return to_signed(operation(check_uint32(value, 1, name), check_uint32(n, 2, name) % 32))
  end
end

local function shift_left(value, n)
  return value * 2 ^ n % TWO_TO_32
end

local function shift_right(value, n)
  return floor(value / 2 ^ n)
end

return {
  tobit = function(value) return to_signed(check_uint32(value, 1, 'tobit')) end,
  bnot = function(value) return to_signed(TWO_TO_32 - 1 - check_uint32(value, 1, 'bnot')) end,
  band = make_variadic('band', bit_and),
  bor = make_variadic('bor', bit_or),
  bxor = make_variadic('bxor', bit_xor),
  lshift = make_shift('lshift', shift_left),
  rshift = make_shift('rshift', shift_right),
  arshift = make_shift('arshift', function(value, n) return floor(to_signed(value) / 2 ^ n) % TWO_TO_32 end),
  rol = make_shift('rol', function(value, n) return shift_left(value, n) + shift_right(value, 32 - n) end),
  ror = make_shift('ror', function(value, n) return n == 0 and value or shift_right(value, n) + shift_left(value, 32 - n) end),
  bswap = function(value)
    local old, new = check_uint32(value, 1, 'bswap'), 0
    for _ = 1, 4 do
      new = new * 256 + old % 256
      old = floor(old / 256)
    end
    return to_signed(new)
  end,
  tohex = function(value, digits)
    local number = check_uint32(value, 1, 'tohex')
    digits = digits == nil and 8 or to_signed(check_uint32(digits, 2, 'tohex'))
    local letters = digits < 0 and 'X' or 'x'
    digits = digits < 0 and -digits or digits
    if digits > 8 then digits = 8 end
    return digits == 0 and '' or format('%0' .. digits .. letters, number % 16 ^ digits)
  end,
}
