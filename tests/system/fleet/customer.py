"""Sends numbered requests until its input ends, and repeats none.

Arguments: the method, and a URL with {} for the number.
Prints the numbers that were acknowledged, the failures, and the longest time without an acknowledgement.
"""

from __future__ import annotations

import itertools
import json
import select
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException

PERIOD_SECONDS = 0.2
TIMEOUT_SECONDS = 120.0


def main(method: str, url: str) -> None:
    acknowledged, failures, moments = [], [], [time.monotonic()]

    def request(number: int) -> None:
        try:
            urllib.request.urlopen(
                urllib.request.Request(url.format(number), method=method), timeout=TIMEOUT_SECONDS
            ).read()
        except (OSError, HTTPException) as error:
            failures.append(f"{time.strftime('%X')} {error}")
        else:
            acknowledged.append(number)
            moments.append(time.monotonic())

    with ThreadPoolExecutor(200) as pool:
        for number in itertools.count(int(time.time()) % 100_000 * 10):
            pool.submit(request, number)
            if select.select([sys.stdin], [], [], PERIOD_SECONDS)[0]:
                break
    pause = max(later - earlier for earlier, later in itertools.pairwise(sorted([*moments, time.monotonic()])))
    print(json.dumps({"acknowledged": acknowledged, "failures": failures, "pause_seconds": round(pause, 2)}))


if __name__ == "__main__":
    main(*sys.argv[1:])
