-- The `struct` library. Python does the packing (`node/scripts/struct_library.py`), and errors are raised here.

local host, raise_error = ...

local function check_result(ok, ...)
  if not ok then raise_error((...)) end
  return ...
end

return {
  pack = function(...) return check_result(host.pack(...)) end,
  unpack = function(...) return check_result(host.unpack(...)) end,
  size = function(...) return check_result(host.size(...)) end,
}
