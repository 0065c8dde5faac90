"""The leader's side of `shoal status`: collects what nodes report, and sends notifications and the heartbeat."""
