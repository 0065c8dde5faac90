"""Assembles shoald from the other packages.

`main` reads the settings and serves the API. `node` owns what every node has, an engine and a network, and a `swarm`
lifecycle that adds an agent and a manager when they are needed. Stopping the daemon stops no container: the next one
adopts what it finds.

Most of an idle node's memory is imported code. aiohttp's default TLS context lacks the host's authorities here
(`lean_imports.py`), so always pass one.
"""
