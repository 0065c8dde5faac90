"""Sends requests at a rate that can be changed, without waiting for responses, and never repeats one.

Run in a node's namespace with the URL's parts as arguments. Each line of input sets the rate per second; at the end of
the input it prints how many requests it has sent, and the failures.
"""

from __future__ import annotations

import http.client
import json
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

TIMEOUT_SECONDS = 30.0


def main(address: str, path: str) -> None:
    rates, failures, sent = [float(input())], [], 0

    def request() -> None:
        connection = http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            if (response.status, response.read().strip()) != (200, b"done"):
                failures.append(f"status {response.status}")
        except (OSError, http.client.HTTPException) as error:
            failures.append(repr(error))
        finally:
            connection.close()

    reader = threading.Thread(target=lambda: rates.extend(map(float, sys.stdin)))
    reader.start()
    with ThreadPoolExecutor(200) as pool:
        due = time.monotonic()
        while reader.is_alive():
            pool.submit(request)
            sent += 1
            due += 1 / rates[-1]
            time.sleep(max(0.0, due - time.monotonic()))
    print(json.dumps({"sent": sent, "failures": failures}))


if __name__ == "__main__":
    main(*sys.argv[1:])
