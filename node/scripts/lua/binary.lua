-- Converts between numbers and their big-endian bytes, for the `struct` and `cmsgpack` libraries.

local byte, char, concat, floor, frexp, ldexp, tonumber, tostring = string.byte, string.char, table.concat, math.floor,
  math.frexp, math.ldexp, tonumber, tostring

local binary = {}

-- Integers --------------------------------------------------------------------------------------------------------------

-- Return the low `size` bytes of the 64-bit two's complement of `number`. Bytes beyond the eighth are zero.
function binary.encode_integer(number, size)
  local bytes = {}
  for pos = size, 1, -1 do
    bytes[pos] = char(size - pos < 8 and number % 256 or 0)
    number = floor(number / 256)
  end
  return concat(bytes)
end

local function decode_word(text, first, last)
  local number = 0
  for pos = first < 1 and 1 or first, last do number = number * 256 + byte(text, pos) end
  return number
end

-- Return the integer in the last eight bytes of `text`.
function binary.decode_integer(text, is_signed)
  local size = #text
  local high, low = decode_word(text, size - 7, size - 4), decode_word(text, size - 3, size)
  if is_signed and size > 0 and byte(text, size > 8 and size - 7 or 1) >= 128 then
    if size <= 4 then return low - 256 ^ size end
    high = high - 256 ^ (size > 8 and 4 or size - 4)
  end
  return high * 2 ^ 32 + low
end

-- IEEE 754 numbers of 4 or 8 bytes ----------------------------------------------------------------------------------------

local FRACTION_BITS, BIAS = {[4] = 23, [8] = 52}, {[4] = 127, [8] = 1023}

local function round_half_even(number)
  local whole = floor(number)
  local rest = number - whole
  return (rest > 0.5 or rest == 0.5 and whole % 2 == 1) and whole + 1 or whole
end

-- Return the biased exponent and the fraction of a number that is not negative.
local function split_float(number, bits, bias)
  if number ~= number then return 2 * bias + 1, 2 ^ (bits - 1) end
  if number == 1 / 0 then return 2 * bias + 1, 0 end
  local exponent = select(2, frexp(number)) + bias - 1
  if number == 0 or exponent < 1 then exponent = 1 end
  local mantissa = round_half_even(ldexp(number, bits + bias - exponent))
  exponent = exponent - 1 + floor(mantissa / 2 ^ bits) -- without the leading bit it is subnormal, and rounding may carry
  if exponent > 2 * bias then return 2 * bias + 1, 0 end
  return exponent, mantissa % 2 ^ bits
end

function binary.encode_float(number, size)
  local bits, bias = FRACTION_BITS[size], BIAS[size]
  local is_negative = number < 0 or not (number > 0) and byte(tostring(number)) == 45 -- also for -0 and NaN
  local exponent, fraction = split_float(is_negative and -number or number, bits, bias)
  local low_bits = 8 * size - 16
  local head = (is_negative and 2 ^ 15 or 0) + exponent * 2 ^ (bits - low_bits) + floor(fraction / 2 ^ low_bits)
  return binary.encode_integer(head, 2) .. binary.encode_integer(fraction, size - 2)
end

function binary.decode_float(text)
  local bits, bias, low_bits = FRACTION_BITS[#text], BIAS[#text], 8 * #text - 16
  local head, scale = decode_word(text, 1, 2), 2 ^ (bits - low_bits)
  local exponent, fraction = floor(head % 2 ^ 15 / scale), head % scale * 2 ^ low_bits + decode_word(text, 3, #text)
  local number = exponent > 2 * bias and (fraction == 0 and 1 / 0 or tonumber('nan'))
    or exponent == 0 and ldexp(fraction, 1 - bias - bits) or ldexp(fraction + 2 ^ bits, exponent - bias - bits)
  return head >= 2 ^ 15 and -number or number
end

return binary
