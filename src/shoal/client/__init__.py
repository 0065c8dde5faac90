"""HTTP client of the command line.

It is synchronous, and a command imports only the parts that it uses, since imports take longer than most requests.
`connection.py` is the way in; `dialing.py` reaches a daemon by a Unix socket, TCP, TLS or ssh.
"""
