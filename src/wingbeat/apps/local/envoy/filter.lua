-- What Envoy does to requests and answers of some routes. The route's context has some of these:
--   keys    SHA-256 digests (hex) of the keys that the app's public addresses ask for, as a table of digest -> name
--   prefix  the path that the app is reached under; places on its own host that it names are moved there
--   sticky  set if the app has sticky sessions
--   new_session  set if the request leaves the replica that its cookie names
--   app     PROJECT/DOMAIN/NAME, if the server has logins
--   delegate  set if the app acts as its caller
--   preflights  set if CORS preflights pass without a key
--   project_address  the source address of the project's sandboxes, if the owner needs no key
--   browser_host  set if browsers cannot log in under `prefix`: the app's own host name, or empty
--   astray  set where no app is

-- `owner` and `preflight` come from the files of those names, which precede this text.

local bit = require("bit")
local band, bxor, bnot, ror, shr, tobit = bit.band, bit.bxor, bit.bnot, bit.ror, bit.rshift, bit.tobit

local COOKIE, STICKY, KEY_HEADER = "@COOKIE@", "@STICKY@", "@KEY_HEADER@"
local PAGE = [==[@PAGE@]==]

-- SHA-256 (FIPS 180-4) --

-- The first 32 bits of the fractional parts of the roots of the first primes: cube roots for K, square roots for H.
local K, H = {}, {}
do
  local function fraction(root) return tobit(math.floor((root - math.floor(root)) * 2 ^ 32)) end
  local number = 2
  while #K < 64 do
    local prime = true
    for divisor = 2, math.floor(math.sqrt(number)) do
      if number % divisor == 0 then prime = false break end
    end
    if prime then
      if #H < 8 then H[#H + 1] = fraction(math.sqrt(number)) end
      K[#K + 1] = fraction(number ^ (1 / 3))
    end
    number = number + 1
  end
end

local function sha256(text)
  local length = #text
  text = text .. "\128" .. ("\0"):rep((55 - length) % 64) .. "\0\0\0\0"
  text = text .. string.char(shr(length, 21) % 256, shr(length, 13) % 256, shr(length, 5) % 256, length * 8 % 256)
  local state, w = {unpack(H)}, {}
  for start = 1, #text, 64 do
    for i = 0, 15 do
      local b1, b2, b3, b4 = text:byte(start + i * 4, start + i * 4 + 3)
      w[i] = tobit(b1 * 2 ^ 24 + b2 * 2 ^ 16 + b3 * 256 + b4)
    end
    for i = 16, 63 do
      local x, y = w[i - 15], w[i - 2]
      local s0, s1 = bxor(ror(x, 7), ror(x, 18), shr(x, 3)), bxor(ror(y, 17), ror(y, 19), shr(y, 10))
      w[i] = tobit(w[i - 16] + s0 + w[i - 7] + s1)
    end
    local a, b, c, d, e, f, g, h = unpack(state)
    for i = 0, 63 do
      local s1, choice = bxor(ror(e, 6), ror(e, 11), ror(e, 25)), bxor(band(e, f), band(bnot(e), g))
      local t1 = h + s1 + choice + K[i + 1] + w[i]
      local s0, majority = bxor(ror(a, 2), ror(a, 13), ror(a, 22)), bxor(band(a, b), band(a, c), band(b, c))
      h, g, f, e, d, c, b, a = g, f, e, tobit(d + t1), c, b, a, tobit(t1 + s0 + majority)
    end
    for i, value in ipairs({a, b, c, d, e, f, g, h}) do state[i] = tobit(state[i] + value) end
  end
  for i = 1, 8 do state[i] = bit.tohex(state[i]) end
  return table.concat(state)
end

-- Keys: the same decision as in apps/access.py --

local function say(handle, status, text)
  local headers = {[":status"] = status, ["content-type"] = "text/plain", ["cache-control"] = "no-store"}
  headers["access-control-allow-origin"], headers["www-authenticate"] = "*", status == "401" and "Bearer" or nil
  handle:respond(headers, text)
end

local function is_page(headers) return (headers:get("accept") or ""):find("text/html", 1, true) end

local function refuse(handle)
  if not is_page(handle:headers()) then return say(handle, "401", [==[@NEEDED@]==]) end
  local headers = {[":status"] = "401", ["www-authenticate"] = "Bearer", ["cache-control"] = "no-store"}
  headers["content-type"] = "text/html; charset=utf-8"
  handle:respond(headers, PAGE)
end

local function starts(text, prefix) return text:sub(1, #prefix) == prefix end

-- Removes the cookies that begin with `start` from a request, and returns the remainder of each.
local function take_cookies(headers, start)
  local kept, taken, count = {}, {}, headers:getNumValues("cookie")
  if count == 0 then return taken end
  for index = 1, count do
    for cookie in headers:getAtIndex("cookie", index - 1):gmatch("[^;%s][^;]*") do
      if starts(cookie, start) then taken[#taken + 1] = cookie:sub(#start + 1) else kept[#kept + 1] = cookie end
    end
  end
  headers:remove("cookie")
  if #kept > 0 then headers:add("cookie", table.concat(kept, "; ")) end
  return taken
end

-- Replaces each cookie of a response with the result of `edit`, and removes it if that is false.
local function edit_cookies(headers, edit)
  local cookies = {}
  for index = 1, headers:getNumValues("set-cookie") do cookies[index] = headers:getAtIndex("set-cookie", index - 1) end
  if #cookies > 0 then headers:remove("set-cookie") end
  for _, cookie in ipairs(cookies) do
    cookie = edit(cookie)
    if cookie then headers:add("set-cookie", cookie) end
  end
end

local function know(handle, name)
  handle:streamInfo():dynamicMetadata():set("wingbeat", "user", name)
end

local NOT_BY_PATH, OTHER_ORIGIN = [==[@NOT_BY_PATH@]==], [==[@OTHER_ORIGIN@]==]
local LOOPBACK = {["localhost"] = true, ["127.0.0.1"] = true, ["[::1]"] = true}

-- As `_by_path`: true if the request may go on, and false if it is another user's program.
local function by_path(handle, headers, prefix, own_host, from_owner)
  local authority = headers:get(":authority")
  local port = authority:match(":%d+$") or ""
  local on_loopback = LOOPBACK[authority:sub(1, #authority - #port):lower()]
  local from_browser = headers:get("origin") or headers:get("sec-fetch-site")
  if from_owner and on_loopback and not from_browser then return true end
  local reachable = own_host ~= "" and (on_loopback or not own_host:find("%.localhost$"))
  if is_page(headers) and headers:get(":method") == "GET" and reachable then
    local scheme = headers:get("x-forwarded-proto") == "https" and "https://" or "http://"
    local location = scheme .. own_host .. port .. headers:get(":path"):sub(#prefix + 1)
    handle:respond({[":status"] = "307", location = location, ["cache-control"] = "no-store"}, "")
  elseif from_browser or is_page(headers) then
    say(handle, "401", NOT_BY_PATH)
  end
  return false
end

-- True when the request may go on. The app does not see the key, only its name.
local function check(handle, keys, prefix, remembered, browser_host, project_address)
  local headers = handle:headers()
  local key = (headers:get("authorization") or ""):match("^[Bb][Ee][Aa][Rr][Ee][Rr] +(%S+)$")
  local name = key and keys[sha256(key)]
  if name then headers:remove("authorization") end
  local beside = headers:get(KEY_HEADER)
  local name_beside = beside and keys[sha256(beside)]
  if name_beside then key, name = beside, name_beside end
  if name then
    know(handle, name)
    if headers:get("x-wingbeat-remember") then
      if browser_host then return say(handle, "403", NOT_BY_PATH) end
      local cookie = COOKIE .. "=" .. key:gsub("[^%w_.~-]", function(c) return ("%%%02X"):format(c:byte()) end)
      cookie = cookie .. "; Path=" .. (prefix or "") .. "/; HttpOnly; SameSite=Lax"
      if headers:get("x-forwarded-proto") == "https" then cookie = cookie .. "; Secure" end
      handle:respond({[":status"] = "204", ["set-cookie"] = cookie}, "")
    end
    return true
  end
  local foreign = owner.is_foreign(headers)
  for _, value in ipairs((browser_host or foreign) and {} or remembered) do
    name = keys[sha256((value:gsub("%%(%x%x)", function(code) return string.char(tonumber(code, 16)) end)))]
    if name then
      know(handle, name)
      return true
    end
  end
  if (beside and beside ~= "") or (key and key:find("^wb%l_.")) then return false end -- A wrong key stays wrong.
  local admitted = project_address and owner.sent(handle, headers, project_address)
  if browser_host then
    admitted = by_path(handle, headers, prefix, browser_host, admitted)
  elseif admitted and foreign then
    return say(handle, "403", OTHER_ORIGIN)
  end
  if admitted then know(handle, owner.NAME) end
  return admitted
end

-- Logins: see forward_auth.py --

local SESSION, SERVER = "@SESSION@=", "@SERVER@"

-- Removes the server's cookies from a request, and returns the app session among them.
local function take_session(headers)
  take_cookies(headers, SERVER)
  return take_cookies(headers, SESSION)[1]
end

-- An app's response must not replace the web UI's session.
local function drop_server_cookies(headers)
  edit_cookies(headers, function(cookie) return not starts(cookie, SERVER) and cookie end)
end

-- Removes and returns a credential of the server. An app's own bearer token stays.
local function take_bearer(headers)
  local bearer = (headers:get("authorization") or ""):match("^[Bb][Ee][Aa][Rr][Ee][Rr] +(wb%l_%S+)$")
  if bearer then headers:remove("authorization") end
  return bearer
end

-- Returns only if the server admits the request: the caller's token, if `delegate` asks for one.
local function ask_server(handle, app, keys, prefix, session, delegate)
  local headers = handle:headers()
  local answer, text = handle:httpCall("auth", {
    [":method"] = "GET", [":path"] = "/", [":authority"] = "auth",
    ["x-auth-app"] = app,
    ["x-auth-scheme"] = headers:get("x-forwarded-proto"),
    ["x-auth-client"] = handle:streamInfo():downstreamRemoteAddress():match("^%[?(.-)%]?:%d+$"),
    ["x-auth-host"] = headers:get(":authority"),
    ["x-auth-target"] = headers:get(":path"),
    ["x-auth-prefix"] = prefix,
    ["x-auth-bearer"] = (headers:get(KEY_HEADER) or ""):match("^wb%l_%S+$") or take_bearer(headers),
    ["x-auth-origin"] = headers:get("origin"),
    ["x-auth-session"] = session,
    ["x-auth-accept"] = headers:get("accept"),
    ["x-auth-keys"] = next(keys) and "yes",
    ["x-auth-delegate"] = delegate and "yes",
  }, nil, @TIMEOUT@ * 1000)
  if answer[":status"] == "200" then
    know(handle, answer["x-flyte-user"])
    return answer["@CALLER_TOKEN@"]
  end
  if starts(answer[":status"], "5") then answer, text = {[":status"] = "503"}, [==[@UNAVAILABLE@]==] end
  answer["connection"], answer["transfer-encoding"] = nil, nil
  handle:respond(answer, text or "")
end

-- As `with_caller` in apps/access.py.
local function with_caller(headers, token)
  local origin = headers:get("origin")
  local foreign = origin and origin:match("://(.*)$") ~= headers:get(":authority")
  if token or not (foreign or headers:get("authorization")) then
    headers:replace("authorization", "Bearer " .. (token or "@NO_CALLER@"))
  end
end

-- Paths --

local function under(prefix, path)
  if path:sub(1, #prefix) == prefix and path:sub(#prefix + 1):find("^[/?#]") or path == prefix then return path end
  return prefix .. path
end

local function move(handle, prefix)
  local headers = handle:headers()
  local location = headers:get("location")
  if location then
    local origin, path = location:match("^(%a+://[^/?#]*)(.*)$")
    local host = (handle:streamInfo():dynamicMetadata():get("wingbeat") or {})["host"]
    if location == "/" or location:find("^/[^/]") then
      headers:replace("location", under(prefix, location))
    elseif origin and origin:match("://(.*)$") == host then
      headers:replace("location", origin .. under(prefix, path:find("^/") and path or "/" .. path))
    end
  end
  edit_cookies(headers, function(cookie)
    return cookie:gsub("(;%s*[Pp][Aa][Tt][Hh]=)(/[^;]*)", function(name, path)
      -- A session also covers the app's URL without its last slash.
      return name .. (starts(cookie, STICKY .. "=") and prefix or under(prefix, path))
    end)
  end)
end

-- A page that is reached under the path of its app may ask for a place without it, and says where it came from.
local function lead_back(handle)
  local headers = handle:headers()
  local path = headers:get(":path")
  local host, prefix = (headers:get("referer") or ""):match("^%a+://([^/?#]+)(/_app/[^/?#]+/[^/?#]+/[^/?#]+)")
  if host == headers:get(":authority") and path:find("^/") and not path:find("^/_app/") then
    -- A browser reads the response only after its upload, and Envoy closes the connection after an early response.
    if not headers:get("expect") then handle:body() end
    handle:respond({[":status"] = "307", location = prefix .. path, ["cache-control"] = "no-store"}, "")
  end
end

function envoy_on_request(handle)
  local context = handle:filterContext()
  if context:get("astray") then return lead_back(handle) end
  local keys, prefix, app = context:get("keys"), context:get("prefix"), context:get("app")
  local new_session = context:get("new_session") -- `context` is invalid once the script has waited for the server.
  local delegate, admitted, token = context:get("delegate")
  local browser_host, project_address = prefix and context:get("browser_host"), context:get("project_address")
  local session = app and take_session(handle:headers())
  if browser_host then session = nil end
  local remembered = (keys or app) and take_cookies(handle:headers(), COOKIE .. "=")
  if keys and context:get("preflights") and preflight.matches(handle) then
    return preflight.reduce_request(handle, "")
  end
  -- Envoy ignores errors in a script and forwards the request.
  local worked = true
  if keys then worked, admitted = pcall(check, handle, keys, prefix, remembered, browser_host, project_address) end
  if not worked then return refuse(handle) end
  if keys and not admitted then
    if not app then return refuse(handle) end
    admitted, token = pcall(ask_server, handle, app, keys, prefix, session, delegate)
    if not admitted then return refuse(handle) end
  end
  if app then take_bearer(handle:headers()) end
  if new_session then take_cookies(handle:headers(), STICKY .. "=") end
  if delegate then with_caller(handle:headers(), token) end
  if prefix then
    handle:streamInfo():dynamicMetadata():set("wingbeat", "host", handle:headers():get(":authority"))
  end
end

function envoy_on_response(handle)
  local context = handle:filterContext()
  local prefix = context:get("prefix")
  if context:get("app") then drop_server_cookies(handle:headers()) end
  if prefix then move(handle, prefix) end
  if context:get("sticky") then
    edit_cookies(handle:headers(), function(cookie) return not starts(cookie, [[@HOP_COOKIE@]]) and cookie end)
  end
  if context:get("preflights") then preflight.reduce_response(handle) end
end
