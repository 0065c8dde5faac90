"""The leader's connections with nodes: assignments go out, reports come in, and streams are relayed."""
