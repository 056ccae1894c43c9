-- Returns the SHA-256 of ARGV[1], as scripts compute it, because the server offers only SHA-1.
local band, bnot, bor, bxor = bit.band, bit.bnot, bit.bor, bit.bxor
local lshift, rshift, ror, tobit = bit.lshift, bit.rshift, bit.ror, bit.tobit

local state, constants, candidate = {}, {}, 2
while #constants < 64 do
  local is_prime = true
  for divisor = 2, candidate - 1 do is_prime = is_prime and candidate % divisor ~= 0 end
  if is_prime then
    if #state < 8 then state[#state + 1] = tobit(math.floor(candidate ^ (1 / 2) % 1 * 2 ^ 32)) end
    constants[#constants + 1] = tobit(math.floor(candidate ^ (1 / 3) % 1 * 2 ^ 32))
  end
  candidate = candidate + 1
end

local text = ARGV[1] .. '\128' .. string.rep('\0', (55 - #ARGV[1]) % 64 + 4) .. struct.pack('>I4', 8 * #ARGV[1])
local words = {}
for block = 0, #text - 1, 64 do
  for i = 1, 16 do
    local a, b, c, d = text:byte(block + 4 * i - 3, block + 4 * i)
    words[i] = bor(lshift(a, 24), lshift(b, 16), lshift(c, 8), d)
  end
  for i = 17, 64 do
    local x, y = words[i - 15], words[i - 2]
    words[i] = tobit(words[i - 16] + words[i - 7]
      + bxor(ror(x, 7), ror(x, 18), rshift(x, 3)) + bxor(ror(y, 17), ror(y, 19), rshift(y, 10)))
  end
  local a, b, c, d, e, f, g, h = unpack(state)
  for i = 1, 64 do
    local first = h + bxor(ror(e, 6), ror(e, 11), ror(e, 25)) + bxor(band(e, f), band(bnot(e), g)) + constants[i] + words[i]
    local second = bxor(ror(a, 2), ror(a, 13), ror(a, 22)) + bxor(band(a, b), band(a, c), band(b, c))
    a, b, c, d, e, f, g, h = tobit(first + second), a, b, c, tobit(d + first), e, f, g
  end
  for i, value in ipairs({a, b, c, d, e, f, g, h}) do state[i] = tobit(state[i] + value) end
end
for i = 1, 8 do state[i] = bit.tohex(state[i]) end
return table.concat(state)
