-- The time and memory limits of a running script. `node/scripts/limits.py` explains them.

local host, checks = ...

local clock, collectgarbage, error, gcinfo, gethook, sethook = os.clock, collectgarbage, error, gcinfo, debug.gethook, debug.sethook

local WORK_PER_TICK, TICKS_PER_POLL = 4000, 25 -- work is counted in VM instructions
local SLOW_TICK_SECONDS, INSTRUCTIONS_WHEN_SLOW = 0.1, 16
local OUT_OF_MEMORY = 'not enough memory' -- Lua's own message for a failed allocation

local limits = {}
local is_running, kill_error, work, ticks, polled_at, hook_interval = false, nil, 0, 0, 0, WORK_PER_TICK

function limits.raise_out_of_memory()
  error(OUT_OF_MEMORY, 0)
end

-- Let a long script yield to the event loop, and raise an error if it has been killed or holds too much memory.
local function on_tick()
  work, ticks = 0, ticks + 1
  if gcinfo() * 1024 > host.MEMORY_MAX then collectgarbage() end
  if gcinfo() * 1024 > host.MEMORY_MAX then kill_error = OUT_OF_MEMORY end
  local is_slow = clock() - polled_at >= SLOW_TICK_SECONDS
  if not kill_error and (ticks >= TICKS_PER_POLL or is_slow) then
    kill_error = host.poll(false)
    ticks, polled_at, hook_interval = 0, clock(), is_slow and INSTRUCTIONS_WHEN_SLOW or WORK_PER_TICK
  end
  if kill_error then error(kill_error == OUT_OF_MEMORY and kill_error or {err = kill_error}, 0) end
end

local function hook()
  if not is_running then return end
  local interval = hook_interval
  on_tick()
  if interval ~= hook_interval then sethook(hook, '', hook_interval) end
end

-- Start or stop enforcing the limits. The debugger's hook stays in place.
function limits.set_running(value)
  is_running = value
  if not value then return end
  kill_error, work, ticks, polled_at, hook_interval = nil, 0, 0, clock(), WORK_PER_TICK
  if (gethook() or hook) == hook then sethook(hook, '', WORK_PER_TICK) end
end

function limits.is_killed()
  return kill_error ~= nil
end

-- Whatever catches an error calls this. It counts as a tick, because Lua cannot call the hook when its stack is nearly
-- full, and a script could catch the resulting error forever.
limits.check_killed = on_tick

-- Account for work that one of Lua's C functions does, which the hook cannot see.
function limits.count_work(amount)
  work = work + amount
  if work >= WORK_PER_TICK or kill_error then on_tick() end
end

-- Return a function to call for each value that is encoded. A value takes at least 16 bytes of Lua's memory, so only tables
-- that are reached more than once can exceed the count.
function limits.new_value_counter()
  local left = host.SHARED_VALUES_MAX + gcinfo() * 64
  return function()
    left = left - 1
    if left >= 0 then return end
    checks.raise_error('too many values to encode: tables that are repeated or contain themselves may add at most '
      .. host.SHARED_VALUES_MAX)
  end
end

return limits
