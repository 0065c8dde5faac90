"""The client of the HTTP API, for the command, the lab, fleets, migration and the dashboard.

It is synchronous and imports little, since imports take longer than most requests. Start at `connection.Client`.
"""
