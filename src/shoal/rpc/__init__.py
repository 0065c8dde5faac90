"""Links between nodes: msgpack frames over memory or a WebSocket.

Only managers listen, on one port with mutual TLS; other nodes connect to them. A link reports a dead or silent peer by
closing, and whoever opened it connects again.
"""
