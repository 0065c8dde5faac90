-- The steps that decide who a client is. It follows steps.lua in one script.

local ANSWER_SECONDS, CONNECT_SECONDS = 10, 1
-- what fits HAProxy's buffer beside the headers
local MAX_BODY_BYTES, MAX_HEADERS = 40000, 200
local HOP_HEADERS = {"connection", "keep-alive", "transfer-encoding", "content-length", "te", "trailer", "upgrade"}

local function ask_for_password(txn, request, realm)
  local headers = {"content-type:text/plain", 'www-authenticate:Basic realm="' .. realm .. '"'}
  answer(txn, request, 401, "A password is needed.\n", headers)
end

function STEPS.login(txn, request)
  if txn:get_var("txn.lacks_login") then ask_for_password(txn, request, "restricted") end
end

-- Hashes are slow on purpose, so the supervisor computes them (passwords.py), and right passwords are remembered.
local right_passwords = new_cache(1000)

local function check_password(line)
  local socket = core.tcp()
  socket:settimeout(ANSWER_SECONDS)
  local verdict = socket:connect("unix@/passwords.sock") and socket:send(line) and socket:receive("*l")
  socket:close()
  return assert(verdict, "the supervisor doesn't check passwords") == "right"
end

function STEPS.hashed_login(txn, request, step)
  local user, password = txn.f:http_auth_user(), txn.sf:http_auth_pass()
  for _, entry in ipairs(step.users) do
    local name, hash = split_header(entry)
    local line = name == user and #password <= 512 and hash .. " " .. txn.sc:hex(password) .. "\n"
    if line and right_passwords(txn.c:sha2(line, 256), check_password, line) then
      if step.removes_header then txn.http:req_del_header("authorization") end
      if step.user_header ~= "" then
        remove_request_headers(txn, {step.user_header})
        txn.http:req_add_header(step.user_header, user)
      end
      return
    end
  end
  ask_for_password(txn, request, step.realm)
end

-- HTTP/1.0, so that the answer isn't chunked.
local function auth_request(txn, step)
  local host, uri, method = txn:get_var("txn.host"), txn.f:pathq() or "/", txn.sf:method()
  -- the service decides by these, so they never come from the client, not even through a trusted proxy
  local own = {
    ["host"] = step.service .. ":" .. step.port,
    ["x-forwarded-for"] = txn:get_var("txn.client"),
    ["x-forwarded-proto"] = "https",
    ["x-forwarded-host"] = host,
    ["x-forwarded-uri"] = uri,
    ["x-forwarded-method"] = method,
    ["x-original-url"] = "https://" .. host .. uri,
    ["x-original-method"] = method,
  }
  local lines = {"GET " .. step.path .. " HTTP/1.0"}
  for name, value in pairs(own) do table.insert(lines, name .. ": " .. value) end
  for name, values in pairs(txn.http:req_get_headers()) do
    local is_wanted = not step.sent_headers[1] or contains(step.sent_headers, name)
    if is_wanted and not own[canonical_name(name)] and not contains(HOP_HEADERS, name) and name ~= "expect" then
      for index = 0, #values do table.insert(lines, name .. ": " .. values[index]) end
    end
  end
  return table.concat(lines, "\r\n") .. "\r\n\r\n"
end

-- Returns nothing unless the status and all headers have arrived.
local function read_response(socket)
  local status = tonumber((socket:receive("*l") or ""):match("^HTTP/1%.[01] ([2-5]%d%d)") or "")
  local response, length = {status = status, headers = {}, body = ""}, nil
  for _ = 1, status and MAX_HEADERS or 0 do
    local line = socket:receive("*l")
    if line == "" then
      if status >= 300 and length ~= 0 and (length or 0) <= MAX_BODY_BYTES then
        local body = socket:receive(length or "*a") or ""
        response.body = #body <= MAX_BODY_BYTES and body or ""
      end
      return response
    end
    local name, value = (line or ""):match("^([^%c :]+):[ \t]*([^\r\0]*)$")
    if not name then return end
    name = name:lower()
    if name == "content-length" then length = tonumber(value) end
    if not contains(HOP_HEADERS, name) then table.insert(response.headers, name .. ":" .. value) end
  end
end

local turn = 0

local function ask_any_task(step, text)
  local addresses = {}
  for address in (options:lookup(step.addresses) or ""):gmatch("[%d.]+") do table.insert(addresses, address) end
  turn = turn + 1
  for index = turn, turn + #addresses - 1 do
    local socket = core.tcp()
    socket:settimeout(CONNECT_SECONDS)
    local is_connected = socket:connect(addresses[index % #addresses + 1], tonumber(step.port))
    local response = is_connected and socket:settimeout(ANSWER_SECONDS) and socket:send(text) and read_response(socket)
    socket:close()
    if response then return response end
  end
end

-- In an approval, these describe the approval itself, or are what the client or the gateway must be able to send.
local NO_IDENTITY = {
  "^content%-", "^accept", "^cache%-control$", "^pragma$", "^date$", "^via$", "^link$", "^priority$", "^host$",
  "^authorization$", "^cookie$", "[cx]srf", "^x%-forwarded%-", "^x%-real%-ip$", "^x%-request%-id$", "^trace",
}

local function may_be_identity(name)
  for _, pattern in ipairs(NO_IDENTITY) do
    if name:find(pattern) then return false end
  end
  return true
end

-- No default lists every service's headers, so a client must not contradict any other header of its approval either.
local function remove_contradictions(txn, approval)
  local approved = {}
  for _, line in ipairs(approval.headers) do
    local name, value = split_header(line)
    approved[canonical_name(name)] = value
  end
  for name, values in pairs(txn.http:req_get_headers()) do
    local value = approved[canonical_name(name)]
    local differs = value and (values[0] ~= value or values[1])
    if differs and may_be_identity(name) then txn.http:req_del_header(name) end
  end
end

function STEPS.forward_auth(txn, request, step)
  -- the service may exempt /public, and the application take /public/../admin for /admin
  local has_path = txn.sf:url():find("^/") or txn.sf:url():find("^https?://[%w.:-]+/")
  if not has_path or (unescape(unescape(txn.sf:path())) .. "/"):find("[/\\]%.%.[/\\;]") then
    answer(txn, request, 400, "This path is ambiguous.\n")
  end
  remove_request_headers(txn, step.forged_headers)
  local text, deadline = auth_request(txn, step), now_seconds() + request.wait_ms / 1000
  local response = ask_any_task(step, text)
  while not response and step.service_id ~= "" and now_seconds() < deadline do
    core.Info("waiting " .. step.service_id)
    core.msleep(250)
    response = ask_any_task(step, text)
  end
  if not response then answer(txn, request, 503, "The authentication service doesn't answer.\n") end
  if response.status >= 300 then answer(txn, request, response.status, response.body, response.headers) end
  if step.has_default_headers then remove_contradictions(txn, response) end
  remove_request_headers(txn, step.identity_headers)
  for _, line in ipairs(response.headers) do
    local name, value = split_header(line)
    if contains(step.identity_headers, name) then txn.http:req_add_header(name, value) end
    if name == "set-cookie" and (step.cookies[1] == "*" or contains(step.cookies, value:match("^[^=]*"))) then
      table.insert(request.added, line)
    end
  end
end
