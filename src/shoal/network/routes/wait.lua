-- Holds a request until its route has a task. The body stays unread, so its size doesn't matter.
-- The supervisor passes the line "waiting" on to the daemon, which wakes a service that sleeps.

core.register_action("wait", {"http-req"}, function(txn)
  local backend, pool, reported_at = txn:get_var("txn.backend"), txn:get_var("txn.pool"), 0
  local deadline = now_seconds() + txn:get_var("txn.wait") / 1000
  -- a backend with a filter checks its servers itself, and may be a moment behind the route's main one
  while txn.f:nbsrv(pool) == 0 and now_seconds() < deadline + math.min(1, txn.f:nbsrv(backend)) do
    if now_seconds() - reported_at >= 1 then
      reported_at = now_seconds()
      core.Info("waiting " .. txn:get_var("txn.service"))
    end
    core.msleep(20)
  end
end)
