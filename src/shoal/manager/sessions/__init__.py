"""The leader's connections with nodes: assignments go out, reports come in, and streams are relayed.

Work for nodes must never cause an election, which would bring more of it: see `core/dispatch/session_pace.py`.
"""
