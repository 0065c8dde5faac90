-- Applies a route's guards to other spellings of its path.
--
-- Applications disagree about //a, /%61, /x/../a and /a;x, and about the order in which they normalize them, so no
-- single normal form is safe. The action tries the usual steps in every order. If any result belongs to a guarded
-- route, that route gets the request. The request itself is never changed.
--
-- It sets txn.checked_route, unless the request must be refused. So an error in the script refuses it, too.

local routes_by_prefix = Map.new("routes.map", Map._beg)
local routes_by_key = Map.new("routes.map", Map._str)
local keys_by_lower_case = Map.new("lowercase.map", Map._beg)
-- bounds the work for one request; a spelling costs its length and a fixed amount
local BUDGET_BYTES, FIXED_COST_BYTES = 131072, 256

local function character(hex) return string.char(tonumber(hex, 16)) end

local function remove_dot_segments(path)
  if not path:find("/.", 1, true) then return path end
  local kept = {}
  for segment in path:gmatch("/([^/]*)") do
    if segment == ".." then
      table.remove(kept)
    elseif segment ~= "." then
      kept[#kept + 1] = segment
    end
  end
  return "/" .. table.concat(kept, "/")
end

local function replacing(trigger, pattern, replacement)
  return function(path) return path:find(trigger, 1, true) and path:gsub(pattern, replacement) or path end
end

local NORMALIZATIONS = {
  remove_dot_segments,
  replacing("%", "%%(%x%x)", character),
  -- URL parsers that leave %2F alone still take %2E for a dot
  replacing("%2", "%%2[eE]", "."),
  replacing("//", "//+", "/"),
  -- as a relative URL, //host/path has the path /path
  replacing("//", "^//+[^/]*/?", "/"),
  replacing("\\", "\\", "/"),
  -- path parameters, as in servlet containers
  replacing(";", ";[^/]*", ""),
  -- where a decoded path ends for a second parser, or as a C string
  function(path) return path:match("^[^?#\0]*") end,
  -- white space around segments; the frontier keeps the search linear
  function(path) return path:find("%s") and path:gsub("/%s+", "/"):gsub("%f[%s]%s+%f[/\0]", "") or path end,
}

local function spellings_of(path)
  local found, seen, cost_bytes = {path}, {[path] = true}, 0
  for _, spelling in ipairs(found) do
    for _, step in ipairs(NORMALIZATIONS) do
      local result = step(spelling)
      if not seen[result] then
        cost_bytes = cost_bytes + #result + FIXED_COST_BYTES
        if cost_bytes > BUDGET_BYTES then return nil end
        seen[result], found[#found + 1] = true, result
      end
    end
  end
  return found
end

local function route_by_exact_case(address) return routes_by_prefix:lookup(address) end

local function route_by_any_case(address)
  local key = keys_by_lower_case:lookup(address:lower())
  -- routes that differ only in case each keep their own requests
  return key and (routes_by_key:lookup(address:sub(1, #key)) or routes_by_key:lookup(key))
end

local function guard_of(route) return route:match("^[^:]*:[^:.]*%.(%x+)") end

core.register_action("check_spellings", {"http-req"}, function(txn)
  local host, chosen = txn:get_var("txn.host"), txn:get_var("txn.route")
  local wildcard = host:gsub("^[a-z0-9-]+", "*")
  local spellings = spellings_of(txn:get_var("txn.path") or "/")
  if not spellings then return end
  -- most frameworks take /a/ for /a, which matters to a route for exactly one path
  for index = 1, #spellings do
    local shorter = spellings[index]:match("^(.+)/$")
    if shorter and not routes_by_key:lookup(host .. shorter .. "/") then table.insert(spellings, shorter) end
  end
  for _, path in ipairs(spellings) do
    for _, find in ipairs({route_by_exact_case, route_by_any_case}) do
      local route = find(host .. path .. "/?") or find(wildcard .. path .. "/?")
      local guard = route and guard_of(route)
      if guard and guard ~= guard_of(chosen) then
        -- a backend checks only its own guards
        if guard_of(chosen) then return end
        chosen = route
      end
    end
  end
  txn:set_var("txn.checked_route", chosen)
end)
