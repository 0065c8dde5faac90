"""The gateway: the distribution's HAProxy on ports 80 and 443, while the swarm has routes (docs/adr/0011).

It listens on the host, and connects to tasks from the ingress sandbox. A supervisor holds the listeners and restarts it
at once; both outlive the daemon. Every change goes to two places: through the socket to the running process, which is
never reloaded, and into the files from which the next one starts.

    demand.py      keeps the wanted state, and loads the rest with the first route
    gateway.py     on the event loop: follows that state, and never lets a failing proxy hold up anything else
    proxies.py     in a thread: starts and ends generations
    generation.py  one process of HAProxy with its files
    layout.py      pure: the maps and servers for a state; `commands.py`: the way from one layout to another
"""
