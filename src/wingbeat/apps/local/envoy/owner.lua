-- Whether a request is the owner's: the rules of apps/local/callers.py and of the API's gate, which work here without a
-- server. The kernel is asked once for each connection.

local owner = {NAME = "@OWNER_NAME@"}
do
  local UID = @OWNER_UID@

  -- See sock_diag(7).
  local ffi = require("ffi")
  ffi.cdef([[
    int socket(int, int, int);
    int close(int);
    long send(int, const void *, size_t, int);
    long recv(int, void *, size_t, int);
    int inet_pton(int, const char *, void *);
    uint16_t htons(uint16_t);
    struct header { uint32_t length; uint16_t kind, flags; uint32_t sequence, sender; };
    struct ends { uint16_t source_port, port; uint8_t source[16], address[16]; uint32_t device; int32_t cookie[2]; };
    struct query { struct header header; uint8_t family, protocol, unused[2]; int32_t states; struct ends ends; };
    struct reply { struct header header; uint8_t state[4]; struct ends ends; uint32_t counters[3], uid, inode; };
  ]])
  local C, LISTENS = ffi.C, 10
  local INET, INET6, NETLINK, DATAGRAM, TCP, SOCK_DIAG, BY_FAMILY, REQUEST, DONT_WAIT = 2, 10, 16, 2, 6, 4, 20, 1, 64

  -- Opening a socket takes longer than a query, so each worker keeps one. The kernel replies before `send` returns.
  local link = ffi.gc(ffi.new("int[1]", -1), function(own) C.close(own[0]) end)
  local query, reply = ffi.new("struct query"), ffi.new("struct reply")
  query.header = {ffi.sizeof(query), BY_FAMILY, REQUEST}
  query.protocol, query.states, query.ends.cookie = TCP, -1, {-1, -1}

  local function uid_of(source, source_port, address, port)
    query.family = source:find(":", 1, true) and INET6 or INET
    query.ends.source_port, query.ends.port = C.htons(tonumber(source_port)), C.htons(tonumber(port))
    if C.inet_pton(query.family, source, query.ends.source) ~= 1 then return false end
    if C.inet_pton(query.family, address, query.ends.address) ~= 1 then return false end
    if link[0] < 0 then link[0] = C.socket(NETLINK, DATAGRAM, SOCK_DIAG) end
    C.send(link[0], query, ffi.sizeof(query), 0)
    if C.recv(link[0], reply, ffi.sizeof(reply), DONT_WAIT) ~= ffi.sizeof(reply) then return false end
    -- As in `ask_kernel`: a listener is not that socket, and one that no process holds any more has uid 0.
    return reply.header.kind == BY_FAMILY and reply.state[1] ~= LISTENS and reply.inode ~= 0 and reply.uid
  end

  local function look_up(handle)
    local info = handle:streamInfo()
    local ends = info:downstreamDirectRemoteAddress() .. " " .. info:downstreamLocalAddress()
    if ends:find("^envoy://") then ends = handle:headers():get("@ENDS_HEADER@") end -- It resumes after a lookup.
    local source, source_port, address, port = ends:match("^%[?([^%] ]+)%]?:(%d+) %[?([^%] ]+)%]?:(%d+)$")
    local on_loopback = source:find("^127%.") or source == "::1"
    return on_loopback and (not UID or uid_of(source, source_port, address, port) == UID) and source or false
  end

  local sources, count, MAX_SOURCES = {}, 0, 10000

  -- The address that the owner has connected from, or false, also behind a proxy.
  function owner.source(handle, headers)
    local connection = headers:get("@CONNECTION_HEADER@") or ""
    if sources[connection] == nil then
      if not connection:find("^%d+;$") then return false end
      if count == MAX_SOURCES then sources, count = {}, 0 end
      local worked, source = pcall(look_up, handle) -- Envoy would forward the request after an error.
      sources[connection], count = worked and source, count + 1
    end
    return sources[connection]
  end

  -- Whether it comes directly from the owner's processes, or from a sandbox that has this address.
  function owner.sent(handle, headers, project_address)
    local source = owner.source(handle, headers)
    if source == "127.0.0.1" or not source then return source end
    return source == project_address or tonumber(source:match("^127%.(%d+)") or 0) < 128
  end

  -- As `origin_refusal`.
  function owner.is_foreign(headers)
    local origin, site = headers:get("origin"), headers:get("sec-fetch-site")
    if origin and origin:lower():match("^https?://(.*)$") ~= headers:get(":authority"):lower() then return true end
    if site ~= "cross-site" and site ~= "same-site" then return false end
    return not (headers:get("sec-fetch-mode") == "navigate" and headers:get(":method") == "GET")
  end
end

