-- Answers 502 if a task has got a request, and has ended the connection without a response.
--
-- HAProxy does that itself only on a new connection. Otherwise it takes the end for the timeout of an idle connection,
-- logs nothing, and tells the client to send the request again. No directive changes that, but a filter is still called.
-- The rules in `configuration.py` that name txn.was_unanswered write the log.

local Unanswered = {id = "unanswered", flags = filter.FLT_CFG_FL_HTX}
Unanswered.__index = Unanswered

function Unanswered:new() return setmetatable({}, Unanswered) end

function Unanswered:end_analyze(txn)
  -- It is called for both directions, and each call makes a costly `txn`.
  self.end_analyze = false
  if txn:get_var("txn.is_answered") or not txn:get_var("txn.has_reached_task") then return end
  -- If the task's side is open, it is the client that has left. HAProxy 2.8 and later close both, but tell the rules.
  if txn.res:may_recv() then return end
  txn:set_var("txn.was_unanswered", true)
  local reply = txn:reply({status = 502, body = "The service has ended the request without an answer.\n"})
  reply:add_header("content-type", "text/plain")
  reply:add_header("cache-control", "no-store")
  txn:done(reply)
end

core.register_filter("unanswered", Unanswered, function(class) return class end)
