-- Runs the official test suite of Lua 5.1 in the current folder. docs/internals/lua.md has the command.
--
-- Left out are the files about the C API, `require`, bytecode, the debug library, files and the stand-alone
-- program, and the lines below.

---@alias Lines [integer, integer]
---@alias File {name: string, restored: Lines[]?, [integer]: Lines}

--- Each file, and the lines that are left out of it. `restored` are tests that the mirror has turned into comments.
---@type File[]
local FILES = {
  -- A string of 4 GB overflows only on 32-bit machines.
  { name = "big", { 12, 12 } },
  -- `debug`
  { name = "calls", { 241, 241 }, restored = { { 252, 253 } } },
  { name = "closure", { 277, 278 }, { 419, 422 } },
  { name = "constructs" },
  -- `io`, `debug.traceback`
  { name = "errors", { 111, 111 }, { 156, 167 } },
  -- `debug.setmetatable`
  { name = "events", { 331, 357 } },
  -- `newproxy`
  { name = "gc", { 203, 255 }, { 287, 310 } },
  { name = "literals" },
  { name = "locals" },
  -- Lines 47, 48 and 52 fail with Lua in C too, on 64-bit machines. The others use `io`.
  { name = "math", { 47, 48 }, { 52, 52 }, { 125, 143 } },
  { name = "nextvar" },
  { name = "pm", restored = { { 66, 70 }, { 76, 115 }, { 119, 199 }, { 222, 222 }, { 230, 244 }, { 257, 273 } } },
  { name = "sort" },
  { name = "strings", restored = { { 103, 103 } } },
  { name = "vararg" },
  { name = "verybig" },
}

---@param file File
---@return string
local function source_of(file)
  local lines = {}
  for line in readfile(file.name .. ".lua"):gmatch("([^\n]*)\n?") do
    lines[#lines + 1] = line
  end
  for _, range in ipairs(file) do
    for number = range[1], range[2] do
      lines[number] = ""
    end
  end
  for _, range in ipairs(file.restored or {}) do
    for number = range[1], range[2] do
      lines[number] = lines[number]:gsub("^%-%-", "")
    end
  end
  return table.concat(lines, "\n")
end

-- The suite uses these for timing, locales, statistics, and to write one large program and run it.
local written = {}
local function nothing() end
require, stat, debug = nothing, nothing, { getinfo = getinfo }
os = { clock = function() return 0 end, setlocale = nothing, tmpname = nothing, remove = function() return true end }
io = { output = nothing, close = nothing, write = function(...) written[#written + 1] = table.concat({ ... }) end }
dofile = function() return assert(loadstring(table.concat(written)))() end

local print, loadstring, assert = print, loadstring, assert
for _, file in ipairs(FILES) do
  local chunk = assert(loadstring(source_of(file), "@" .. file.name .. ".lua"))
  if file.name == "big" then
    -- This file expects to run as a coroutine.
    local resume = coroutine.wrap(chunk)
    assert(resume() == "b" and resume() == "a")
  else
    chunk()
  end
end
print(#FILES .. " files passed")
