"""Measure how fast the dashboard draws a large swarm and follows its changes, and shows usage, in Chromium.

Usage is from a lab. In the large swarm, nodes and tasks are simulated as in scale.py.
Run as root: python bench/dashboard.py [--nodes 500] [--tasks 5000] [--services 50].
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from pathlib import Path

from scale import fill, swarm_of
from tables import print_table, spread

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.dashboard.browser import Page, environment, open_browser, running_dashboard
from tests.system.lab import running_lab

ROUNDS = 5
UPDATED_SERVICES = 5
DRAWN = """
const [count, done] = arguments;
const check = () => document.querySelectorAll(".task").length >= count
    ? requestAnimationFrame(() => done(performance.now())) : setTimeout(check, 5);
check();
"""
# the longest time between two frames, while everything changes
FRAMES = """
const [milliseconds, done] = arguments;
let longest = 0, last = performance.now();
const end = last + milliseconds;
const frame = (now) => {
    longest = Math.max(longest, now - last);
    last = now;
    if (now < end) requestAnimationFrame(frame); else done(longest);
};
requestAnimationFrame(frame);
"""
OPENED = """
const [address, selector, done] = arguments;
const begun = performance.now();
location.hash = address;
const check = () => document.querySelector(selector)
    ? requestAnimationFrame(() => done(performance.now() - begun)) : setTimeout(check, 5);
check();
"""


def time_to_open(page: Page, address: str, selector: str) -> list[float]:
    """Return each round's milliseconds from a click until an element is on the screen."""
    times = []
    for _ in range(ROUNDS):
        page.open("routes")
        times.append(page.driver.execute_async_script(OPENED, address, selector))
    return times


def measure_usage() -> list[float]:
    with running_lab(managers=1, workers=2) as lab:
        words = ("--quiet", "--no-resolve-image", "--name", "web", "--replicas", "3", "busybox", "sleep", "1000")
        web = lab.node("m1").docker("service", "create", *words).stdout.strip()
        with running_dashboard(environment(lab)) as address, open_browser() as driver:
            driver.get(address)
            return time_to_open(Page(driver), f"service/{web}", "[data-graph=CPU]")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=500)
    parser.add_argument("--tasks", type=int, default=5000)
    parser.add_argument("--services", type=int, default=50)
    options = parser.parse_args()
    times: dict[str, list[float]] = {}
    with swarm_of(options.nodes) as (manager, engine, _):
        fill(engine, options.tasks, options.services)
        with running_dashboard(os.environ | {"DOCKER_HOST": manager.host}) as address, open_browser() as driver:
            driver.get(address)
            page = Page(driver)
            page.wait_until_loaded()
            page.open("overview")
            page.wait(lambda: len(page.all(".task")) >= options.tasks, "all tasks are drawn")
            drawn = []
            for _ in range(ROUNDS):
                driver.refresh()
                drawn.append(driver.execute_async_script(DRAWN, options.tasks))
            times["all tasks are on the screen after opening the page"] = drawn
            for name in ("services", "nodes"):
                times[f"the list of {name}"] = time_to_open(page, name, f".{name}-page tbody tr")
            page.open("overview")
            replicas, delays = options.tasks // options.services, []
            for number in range(ROUNDS):
                begun = time.perf_counter()
                manager.docker("service", "scale", "--detach", f"many0={replicas + number + 1}")
                driver.execute_async_script(DRAWN, options.tasks + number + 1)
                delays.append(1e3 * (time.perf_counter() - begun))
            times["a new task is on the screen after `docker service scale`"] = delays
            update = ("service", "update", "--detach", "--force", "--no-resolve-image", "--update-parallelism", "0")
            for number in range(UPDATED_SERVICES):
                manager.docker(*update, f"many{number}")
            longest = driver.execute_async_script(FRAMES, 5000)
            times[f"the longest pause while {UPDATED_SERVICES * replicas} tasks are replaced"] = [longest]
    times["the graphs of a service, on three real nodes"] = measure_usage()
    header = (f"the dashboard with {options.nodes:,} nodes and {options.tasks:,} tasks", "time")
    print_table(header, [(what, spread(values, "ms")) for what, values in times.items()])


if __name__ == "__main__":
    main()
