-- CORS preflights to apps that require authentication, for filter.lua and the cluster's gateway.
--
-- A browser sends no credential with a preflight, so it has to pass without one. Anybody can forge one, and many
-- handlers ignore the method. So the app gets only the question, and the client only the CORS policy.

local preflight = {}

local function set_of(names)
  local set = {}
  for name in names:gmatch("%S+") do set[name] = true end
  return set
end

local REQUEST_HEADERS = [[
  :method :scheme :authority :path origin user-agent sec-fetch-mode sec-fetch-site sec-fetch-dest
  x-forwarded-for x-forwarded-proto x-forwarded-host
]]
local RESPONSE_HEADERS = set_of(":status vary")

local function keep_only(headers, kept)
  local others = {}
  for name in pairs(headers) do
    if not (kept[name] or name:find("^access%-control%-")) then others[#others + 1] = name end
  end
  for _, name in ipairs(others) do headers:remove(name) end
end

function preflight.matches(handle)
  local headers = handle:headers()
  if headers:get(":method") ~= "OPTIONS" then return false end
  if not (headers:get("origin") and headers:get("access-control-request-method")) then return false end
  if headers:get("upgrade") or headers:get("expect") or headers:get("transfer-encoding") then return false end
  if (headers:get("content-length") or "0") ~= "0" then return false end
  -- In HTTP/2, no header has to announce a body.
  local body = handle:body()
  return (not body or body:length() == 0) and not handle:trailers()
end

-- `own` names the proxy's own headers, which stay too.
function preflight.reduce_request(handle, own)
  local headers = handle:headers()
  handle:streamInfo():dynamicMetadata():set("wingbeat.preflight", "reduced", true)
  keep_only(headers, set_of(REQUEST_HEADERS .. own))
  headers:replace(":path", headers:get(":path"):match("^[^?#]*"))
end

-- Does nothing unless the request was reduced. Call it last, because the headers are sent on while it discards the body.
function preflight.reduce_response(handle)
  if not handle:streamInfo():dynamicMetadata():get("wingbeat.preflight") then return end
  keep_only(handle:headers(), RESPONSE_HEADERS)
  for chunk in handle:bodyChunks() do chunk:setBytes("") end
  local trailers = handle:trailers()
  if trailers then keep_only(trailers, {}) end
end
