"""What Shoal knows about database servers. `servers.py` has the one table, which all else here reads."""
