"""Deletes links without waiting for the kernel to free them.

A deleted link has left its network after a millisecond or two, but the call returns only some 30 ms later, when no
processor can use its memory any more. So each call gets a thread, and the caller waits only until the link is gone.
Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable

from shoal.network.kernel import namespace, rtnetlink
from shoal.network.kernel.netlink import ROUTE, Socket
from shoal.network.kernel.rtnetlink import ListedLink

POLL_SECONDS = 0.0005


def delete_links(netns: int, host_netns: int, is_doomed: Callable[[ListedLink], bool]) -> None:
    """Delete some links of a namespace, and return when they are gone. Raises OSError if the kernel refuses."""
    with namespace.entered(netns, host_netns), contextlib.closing(Socket(ROUTE)) as channel:
        doomed = [link for link in rtnetlink.list_links(channel) if is_doomed(link)]
        # a new thread begins in the namespace of the one that starts it
        threads = [threading.Thread(target=_delete, args=(link.name,), name="link-removal") for link in doomed]
        for thread in threads:
            thread.start()
        for link, thread in zip(doomed, threads, strict=True):
            while rtnetlink.link_index(channel, link.name):
                if thread.is_alive():
                    thread.join(POLL_SECONDS)
                else:
                    channel.execute([rtnetlink.delete_link(link.name)])


def _delete(name: str) -> None:
    # the caller repeats what fails here, and so gets the error
    with contextlib.suppress(OSError), contextlib.closing(Socket(ROUTE)) as channel:
        channel.execute([rtnetlink.delete_link(name)])
