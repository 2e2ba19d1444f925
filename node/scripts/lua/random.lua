-- Redis's math.random: the drand48 generator, which gives the same numbers for the same seed on every machine.

local checks = ...

local floor, select = math.floor, select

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
  local count = select('#', ...)
  if count == 0 then return fraction end
  if count > 2 then checks.raise_error('wrong number of arguments') end
  local first, last = count == 2 and checks.int32(nil, 'random', 1, ...) or 1, checks.int32(nil, 'random', count, ...)
  if first > last then checks.argument_error('random', count, 'interval is empty') end
  return floor(fraction * (last - first + 1)) + first
end

local function randomseed(...)
  local seed = checks.integer(nil, 'randomseed', 1, ...) % 2 ^ 32
  high, low = floor(seed / 2 ^ 8), seed % 2 ^ 8 * 2 ^ 16 + 0x330E
end

return {random = random, randomseed = randomseed}
