-- string.format and tonumber for systems whose C type `long` has only 32 bits, such as Windows.
--
-- Lua converts through `long` for %d, %i, %o, %u, %x and %X, and for tonumber with a base. These versions give the results
-- of a 64-bit `long`, as in Redis. A Lua number cannot hold 64 bits, so they compute with two halves of 32 bits.

local checks = ...

local error, pcall, select, tonumber, type, unpack = error, pcall, select, tonumber, type, unpack
local floor, format, gsub, find, match, rep, sub, upper = math.floor, string.format, string.gsub, string.find, string.match,
  string.rep, string.sub, string.upper

local HALF = 2 ^ 32
local DIGITS = '0123456789abcdef'
local BASES = {d = 10, i = 10, u = 10, o = 8, x = 16, X = 16}
local FLAGS_MAX, WIDTH_DIGITS_MAX = 5, 2 -- Lua rejects a conversion with more

-- Return the high and the low half of the integer `number`, in two's complement.
local function split_halves(number)
  local high = floor(number / HALF)
  return high % HALF, number - high * HALF
end

-- string.format ---------------------------------------------------------------------------------------------------------

-- Convert a number to 64 bits without a sign as x86 does, and return the halves.
local function to_unsigned(number)
  if number >= 2 ^ 64 then return 0, 0 end
  return split_halves(number >= 2 ^ 63 and number or checks.truncate(number))
end

local function format_digits(base, high, low)
  local digits = ''
  while high > 0 or low > 0 do
    local rest = high % base * HALF + low
    local digit = rest % base
    digits = sub(DIGITS, digit + 1, digit + 1) .. digits
    high, low = floor(high / base), floor(rest / base)
  end
  return digits
end

-- Return the sign or prefix of `number` for the conversion `letter`, and its digits. Zero has no digits.
local function convert_integer(number, flags, letter)
  if letter == 'd' or letter == 'i' then
    local integer = checks.truncate(number)
    if integer < 0 then return '-', format_digits(10, split_halves(-integer)) end
    return match(flags, '%+') or match(flags, ' ') or '', format_digits(10, split_halves(integer))
  end
  local digits = format_digits(BASES[letter], to_unsigned(number))
  if find(flags, '#') and letter == 'o' then return '', '0' .. digits end
  if find(flags, '#') and letter ~= 'u' and digits ~= '' then return '0x', digits end
  return '', digits
end

-- Format `number` as C's printf does. `precision` is nil if the conversion has none.
local function format_integer(number, flags, width, precision, letter)
  local prefix, digits = convert_integer(number, flags, letter)
  digits = rep('0', (precision or 1) - #digits) .. digits
  if letter == 'X' then prefix, digits = upper(prefix), upper(digits) end
  local padding = width - #prefix - #digits
  if find(flags, '%-') then return prefix .. digits .. rep(' ', padding) end
  if find(flags, '0') and not precision then return prefix .. rep('0', padding) .. digits end
  return rep(' ', padding) .. prefix .. digits
end

-- Return the result of a pcall of Lua's string.format, or raise its error as if the script had called it directly.
local function finish_format(ok, result)
  if ok then return result end
  if type(result) ~= 'string' then error(result, 0) end
  local position, problem = match(result, '^bad argument #(%d+) to .- %((.*)%)$')
  if position then checks.argument_error('format', tonumber(position), problem) end
  if find(result, '^invalid ') then checks.raise_error(result) end
  error(result, 0)
end

-- Replace each integer conversion with %s and its argument with the digits. Lua's function does the rest, and finds all errors.
local function string_format(...)
  local args, position = {...}, 1
  local function replace_conversion(flags, width, point, precision, letter)
    if letter == '%' then return nil end
    position = position + 1
    local number = BASES[letter] and tonumber(args[position])
    if not number or #flags > FLAGS_MAX or #width > WIDTH_DIGITS_MAX or #precision > WIDTH_DIGITS_MAX then return nil end
    args[position] = format_integer(number, flags, tonumber(width) or 0, point == '.' and (tonumber(precision) or 0) or nil, letter)
    return '%s'
  end
  args[1] = gsub(checks.string('format', 1, ...), '%%([-+ #0]*)(%d*)(%.?)(%d*)(.?)', replace_conversion)
  return (finish_format(pcall(format, unpack(args, 1, select('#', ...))))) -- a tail call would hide how this was called
end

-- tonumber --------------------------------------------------------------------------------------------------------------

-- Parse `text` as C's strtoul does: a negative number wraps around, and one that is too large becomes the largest.
local function parse_unsigned(text, base)
  local sign, digits = match(match(text, '^%Z*'), '^%s*([+-]?)(%w+)%s*$')
  if not digits then return nil end
  if base == 16 then digits = match(digits, '^0[xX](.+)') or digits end
  local high, low = 0, 0
  for index = 1, #digits do
    local digit = tonumber(sub(digits, index, index), 36)
    if digit >= base then return nil end
    low = low * base + digit
    high, low = high * base + floor(low / HALF), low % HALF
  end
  if high >= HALF then return 2 ^ 64 end
  if sign == '-' and high + low > 0 then return (HALF - high) * HALF - low end
  return high * HALF + low
end

local function base_tonumber(...)
  local base = checks.int32(10, 'tonumber', 2, ...)
  if base == 10 then
    checks.any('tonumber', 1, ...)
    return (tonumber((...)))
  end
  local text = checks.string('tonumber', 1, ...)
  if base < 2 or base > 36 then checks.argument_error('tonumber', 2, 'base out of range') end
  return parse_unsigned(text, base)
end

return string_format, base_tonumber
