-- Runs the steps of a route (model/route_steps.py). steps.py describes the entries of options.map.
-- txn.passed is set last, so an error anywhere refuses the request.

local options = Map.new("options.map", Map._str)
local STEPS = {}

-- A table that forgets what was least recently used, half of its entries at a time.
local function new_cache(half_size)
  local recent, older, count = {}, {}, 0
  return function(key, make, ...)
    local value = recent[key]
    if value then return value end
    value = older[key] or make(...)
    if value then
      if count >= half_size then recent, older, count = {}, recent, 0 end
      recent[key], count = value, count + 1
    end
    return value
  end
end

local function now_seconds()
  local now = core.now()
  return now.sec + now.usec / 1e6
end

local function unescape(text) return (text:gsub("%%(%x%x)", character)) end

local function contains(list, wanted)
  for _, each in ipairs(list) do
    if each == wanted then return true end
  end
  return false
end

local function joined_parts(key)
  local parts = {}
  for index = 1, tonumber(options:lookup(key)) do parts[index] = assert(options:lookup(key .. "." .. index)) end
  return table.concat(parts)
end

local function split_header(line) return line:match("^([^:]+):(.*)") end

local function load_steps(key)
  local steps = {}
  for text in joined_parts(key):gmatch("[^|]+") do
    local step = {}
    for name, sign, value in text:gmatch("([%w_]+)([=*])([^&]*)") do
      if sign == "=" then
        step[name] = unescape(value)
      else
        step[name] = {}
        for item in value:gmatch("[^,]+") do table.insert(step[name], unescape(item)) end
      end
    end
    if step.pattern then
      local is_valid, regex = Regex.new(step.pattern, true)
      step.regex = assert(is_valid and regex, regex)
    end
    if step.type == "headers" then
      step.names, step.values = {}, {}
      for index, line in ipairs(step.request) do step.names[index], step.values[index] = split_header(line) end
    elseif step.type == "rate_limit" then
      step.per_second, step.burst = tonumber(step.per_second), tonumber(step.burst)
    end
    table.insert(steps, step)
  end
  return steps
end

-- Applications that follow CGI can't tell X_User or X.User from X-User.
local function canonical_name(name) return (name:gsub("%W", "-")) end

local function remove_request_headers(txn, names)
  -- a table of all headers is costly, and only unusual names need it
  if txn.f:req_hdr_names():find("^[%w,-]*$") then
    for _, name in ipairs(names) do txn.http:req_del_header(name) end
    return
  end
  for name in pairs(txn.http:req_get_headers()) do
    if contains(names, name) or contains(names, canonical_name(name)) then txn.http:req_del_header(name) end
  end
end

-- Applies what the steps so far want of the response. An earlier step has the last word.
local function edit_response(request, target, add, remove)
  for index = #request.replaced, 1, -1 do
    for _, line in ipairs(request.replaced[index]) do
      local name, value = split_header(line)
      remove(target, name)
      if value ~= "" then add(target, name, value) end
    end
  end
  for _, line in ipairs(request.added) do add(target, split_header(line)) end
end

-- Never returns.
local function answer(txn, request, status, body, headers)
  local reply = txn:reply({status = status, body = body})
  for _, line in ipairs(headers or {"content-type:text/plain"}) do reply:add_header(split_header(line)) end
  edit_response(request, reply, reply.add_header, reply.del_header)
  txn:done(reply)
end

local buckets = new_cache(20000)
local function full_bucket(burst, now) return {burst, now} end

function STEPS.rate_limit(txn, request, step)
  local rate, burst, now = step.per_second, step.burst, now_seconds()
  local bucket = buckets(request.service .. step.scope .. " " .. txn:get_var("txn.subnet"), full_bucket, burst, now)
  local tokens = math.min(burst, bucket[1] + math.max(0, now - bucket[2]) * rate)
  local delay_seconds = (1 - tokens) / rate
  -- as in Traefik, a request that is only slightly early waits
  if delay_seconds > 0.5 / math.max(1, rate) then
    local headers = {"content-type:text/plain", "retry-after:" .. math.ceil(delay_seconds)}
    answer(txn, request, 429, "Too many requests.\n", headers)
  end
  bucket[1], bucket[2] = tokens - 1, now
  if delay_seconds > 0 then core.msleep(math.ceil(delay_seconds * 1000)) end
end

local TOO_LARGE = "The request is too large.\n"

function STEPS.body_limit(txn, request, step)
  local limit = math.min(tonumber(step.max_bytes), txn:get_var("txn.max_bytes") or math.maxinteger)
  local known_bytes = tonumber(txn.f:req_fhdr("content-length") or 0)
  txn:set_var("txn.max_bytes", limit)
  if known_bytes > limit then
    if txn.f:fc_http_major() < 2 then answer(txn, request, 413, TOO_LARGE) end
    txn:set_var("txn.is_too_large", true)
  end
end

-- An early answer over HTTP/2 resets the stream, and some clients then show no status. So this reads on for a while.
core.register_service("refuse_body", "http", function(applet)
  local deadline = now_seconds() + 5
  while now_seconds() < deadline and (applet:receive(65536) or "") ~= "" do end
  applet:set_status(413)
  applet:add_header("content-length", #TOO_LARGE)
  applet:start_response()
  applet:send(TOO_LARGE)
end)

-- Counts a body whose length wasn't announced, and ends the request before the task gets more than the limit.
local BodyCounter = {id = "body counter", flags = filter.FLT_CFG_FL_HTX}
BodyCounter.__index = BodyCounter

function BodyCounter:new() return setmetatable({bytes = 0}, BodyCounter) end

function BodyCounter:http_headers(txn, message)
  -- While only the request is filtered, HAProxy 3 stalls a stream that goes both ways. Downloads are spared the filter.
  if not message:is_resp() then self.is_streaming = not message:eom() end
  if self.is_streaming or not message:is_resp() then filter.register_data_filter(self, message.channel) end
end

function BodyCounter:http_payload(txn, message)
  if message:is_resp() then return end
  self.bytes = self.bytes + #(message:body() or "")
  if self.bytes > txn:get_var("txn.max_bytes") then
    -- a filter can only stop a body by an error, whose status 400 the backend then corrects
    txn:set_var("txn.is_too_large", true)
    error("a body exceeds its limit")
  end
end

core.register_filter("count_body", BodyCounter, function(counter) return counter end)

function STEPS.maintenance(txn, request, step)
  local page = options:lookup(step.page) and joined_parts(step.page)
  local headers = {"retry-after:60", "cache-control:no-store", "content-type:text/html; charset=utf-8"}
  answer(txn, request, 503, page and txn.c:b64dec(page) or "This site is down for maintenance.\n", headers)
end

local function substitute(step, text)
  local is_match, groups = step.regex:match(text)
  return is_match and step.template:gsub("{(%d+)}", function(number) return groups[number + 1] or "" end)
end

function STEPS.redirect(txn, request, step)
  local url = "https://" .. txn:get_var("txn.host") .. (txn.f:pathq() or "/")
  local location = substitute(step, url)
  if location and location ~= url then
    -- after 301 and 302, clients turn a POST into a GET
    local statuses = step.is_permanent and {301, 308} or {302, 307}
    answer(txn, request, statuses[txn.sf:method() == "GET" and 1 or 2], "", {"location:" .. location})
  end
end

local function set_path(txn, path) assert(txn.http:req_set_path(path:sub(1, 1) == "/" and path or "/" .. path)) end

function STEPS.rewrite_path(txn, _, step)
  local path = txn.sf:path()
  local rewritten = substitute(step, path)
  if rewritten then
    set_path(txn, rewritten)
    if step.header ~= "" then txn.http:req_set_header(step.header, path) end
  end
end

function STEPS.strip_prefix(txn, _, step)
  local path = txn.sf:path()
  for _, prefix in ipairs(step.prefixes) do
    if path:sub(1, #prefix) == prefix then
      set_path(txn, path:sub(#prefix + 1))
      return txn.http:req_set_header("x-forwarded-prefix", prefix)
    end
  end
end

function STEPS.headers(txn, request, step)
  if step.request[1] then
    remove_request_headers(txn, step.names)
    for index, value in ipairs(step.values) do
      if value ~= "" then txn.http:req_add_header(step.names[index], value) end
    end
  end
  if step.response[1] then table.insert(request.replaced, step.response) end
end

function STEPS.cors(txn, request, step)
  local origin = txn.f:req_fhdr("origin")
  local allowed = contains(step.origins, origin) and origin or contains(step.origins, "*") and "*"
  if allowed then table.insert(request.replaced, {"access-control-allow-origin:" .. allowed}) end
  if origin and txn.sf:method() == "OPTIONS" and txn.f:req_fhdr("access-control-request-method") then
    answer(txn, request, 200, "", step.preflight)
  end
  if step.adds_vary then table.insert(request.added, "vary:Origin") end
end

function STEPS.sticky(txn, request, step)
  local name = step.cookie ~= "" and step.cookie or "shoal_" .. request.service:sub(1, 8)
  request.sticky = {name = name, attributes = step.attributes, server = txn.f:req_cook(name)}
  if request.sticky.server then txn:set_var("txn.server", request.sticky.server) end
end

local loaded_steps = new_cache(2000)

core.register_action("run_steps", {"http-req"}, function(txn)
  local key, wait_ms, service = txn:get_var("txn.route"):match("%.(%x+):(%d+):([^:]+)")
  local request = {service = service, wait_ms = wait_ms, replaced = {}, added = {}}
  for _, step in ipairs(loaded_steps(key, load_steps, key)) do STEPS[step.type](txn, request, step) end
  if request.replaced[1] or request.added[1] or request.sticky then
    txn:set_priv(request)
    txn:set_var("txn.edits_response", true)
  end
  txn:set_var("txn.passed", true)
end)

core.register_action("edit_response", {"http-res"}, function(txn)
  local request, http = txn:get_priv(), txn.http
  local sticky = request.sticky
  edit_response(request, http, http.res_add_header, http.res_del_header)
  if sticky and sticky.server ~= txn.f:srv_name() then
    http:res_add_header("set-cookie", sticky.name .. "=" .. txn.f:srv_name() .. sticky.attributes)
  end
end)
