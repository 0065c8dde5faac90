"""Routes on the managers: checks them and their secrets, derives what gateways get, and orders certificates."""
