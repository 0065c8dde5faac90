"""The gateway: the distribution's HAProxy on ports 80 and 443, while the swarm has routes (docs/adr/0011).

It listens on the host, and connects to tasks from the ingress sandbox. A supervisor holds the listeners and restarts it
at once; both outlive the daemon. Every change goes to two places: through the socket to the running process, which is
never reloaded, and into the files from which the next one starts.

    gateway.py         applies the wanted state from the event loop; loaded with the first route
    proxies.py         starts and stops generations, in a thread
    generation.py      one HAProxy process with its files
    configuration.py   the fixed rules; the `.lua` files are their actions
    layout.py          the map entries and servers for a state; `steps.py` encodes a route's steps
    commands.py        the socket commands that turn one layout into another
"""
