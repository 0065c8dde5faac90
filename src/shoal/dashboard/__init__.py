"""The dashboard: a web page, served on loopback, that shows a swarm live and runs commands on it.

It is a client like any other: `swarm_feed.py` follows the swarm through the API, and `server.py` passes the changes on
to the page. The page can only run the commands that `actions.py` lists, and only with the token (`security.py`).

`page/` is plain JavaScript: a page is a function of the state. Actions are commands of `shoal`.
"""
