-- Redis's math.random: the drand48 generator, which gives the same numbers for the same seed on every machine.

local floor, error, select = math.floor, error, select

local TWO_TO_24, RAND_MAX = 2 ^ 24, 2147483647
local FACTOR_HIGH, FACTOR_LOW, INCREMENT = 0x5DE, 0xECE66D, 0xB -- the multiplier 0x5DEECE66D in 24-bit halves
local high, low = 0x1234AB, 0xCD330E

local function next_number()
  local product = low * FACTOR_LOW + INCREMENT
  local upper = (low * FACTOR_HIGH + high * FACTOR_LOW + floor(product / TWO_TO_24)) % TWO_TO_24
  high, low = upper, product % TWO_TO_24
  return floor((high * TWO_TO_24 + low) / 2 ^ 17)
end

local function random(...)
  local fraction = next_number() % RAND_MAX / RAND_MAX
  local count, first, last = select('#', ...), ...
  if count == 0 then return fraction end
  if count == 1 then
    if first < 1 then error("bad argument #1 to 'random' (interval is empty)", 2) end
    return floor(fraction * floor(first)) + 1
  end
  if count > 2 then error('wrong number of arguments', 2) end
  if first > last then error("bad argument #2 to 'random' (interval is empty)", 2) end
  return floor(fraction * (floor(last) - floor(first) + 1)) + floor(first)
end

local function randomseed(seed)
  seed = floor(seed) % 2 ^ 32
  high, low = floor(seed / 2 ^ 8), seed % 2 ^ 8 * 2 ^ 16 + 0x330E
end

return random, randomseed
