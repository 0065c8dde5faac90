"""How the tests are chosen, run and recorded: the plugins of pytest, and the program behind `scripts/test`."""
