-- The `bit` library: 32-bit integer operations, as defined by LuaBitOp (https://bitop.luajit.org/semantics.html).

local host, checks = ...
local bit_and, bit_or, bit_xor = host.both_bits, host.either_bits, host.one_bit

local abs, floor, format, frexp, select = math.abs, math.floor, string.format, math.frexp, select
local TWO_TO_32, TWO_TO_31 = 2 ^ 32, 2 ^ 31

-- Return an argument modulo 2^32. Adding 1.5 * 2^52 leaves it, rounded half to even, in the low bits of the mantissa.
local function check_uint32(name, position, ...)
  local bits = abs((frexp(checks.number(name, position, ...) + 1.5 * 2 ^ 52))) * 2 ^ 53 % TWO_TO_32
  return bits == bits and bits or 0
end

local function to_signed(number)
  return number >= TWO_TO_31 and number - TWO_TO_32 or number
end

local function make_variadic(name, combine)
  return function(...)
    local result = check_uint32(name, 1, ...)
    for position = select('#', ...), 2, -1 do result = combine(result, check_uint32(name, position, ...)) end
    return to_signed(result)
  end
end

-- Build a shift or rotation. `operation` takes an unsigned number and a count from 0 to 31.
local function make_shift(name, operation)
  return function(...)
    return to_signed(operation(check_uint32(name, 1, ...), check_uint32(name, 2, ...) % 32))
  end
end

local function shift_left(value, n)
  return value * 2 ^ n % TWO_TO_32
end

local function shift_right(value, n)
  return floor(value / 2 ^ n)
end

return {
  tobit = function(...) return to_signed(check_uint32('tobit', 1, ...)) end,
  bnot = function(...) return to_signed(TWO_TO_32 - 1 - check_uint32('bnot', 1, ...)) end,
  band = make_variadic('band', bit_and),
  bor = make_variadic('bor', bit_or),
  bxor = make_variadic('bxor', bit_xor),
  lshift = make_shift('lshift', shift_left),
  rshift = make_shift('rshift', shift_right),
  arshift = make_shift('arshift', function(value, n) return floor(to_signed(value) / 2 ^ n) % TWO_TO_32 end),
  rol = make_shift('rol', function(value, n) return shift_left(value, n) + shift_right(value, 32 - n) end),
  ror = make_shift('ror', function(value, n) return n == 0 and value or shift_right(value, n) + shift_left(value, 32 - n) end),
  bswap = function(...)
    local old, new = check_uint32('bswap', 1, ...), 0
    for _ = 1, 4 do
      new = new * 256 + old % 256
      old = floor(old / 256)
    end
    return to_signed(new)
  end,
  tohex = function(...)
    local number = check_uint32('tohex', 1, ...)
    local digits = select('#', ...) < 2 and 8 or to_signed(check_uint32('tohex', 2, ...))
    local letters = digits < 0 and 'X' or 'x'
    digits = digits < 0 and -digits or digits
    if digits > 8 then digits = 8 end
    return digits == 0 and '' or format('%0' .. digits .. letters, number % 16 ^ digits)
  end,
}
