"""Assigns the Floating IP in SHOAL_ADDRESS to the server of Hetzner Cloud that has the holder's public address."""

from __future__ import annotations

import ipaddress
import json
import os
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

API = os.environ.get("API", "https://api.hetzner.cloud/v1")
TOKEN = Path(os.environ.get("TOKEN_FILE", "/run/secrets/provider_token")).read_text().strip()
MAX_POLLS = 60


def call(path: str, body: dict | None = None) -> dict:
    """Send a GET, or with a body a POST. Any error fails the job, which Shoal then repeats and reports."""
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    request = urllib.request.Request(API + path, body and json.dumps(body).encode(), headers)  # noqa: S310
    with urllib.request.urlopen(request, timeout=10) as response:  # noqa: S310
        return json.load(response)


def listed(kind: str, page: int = 1) -> list[dict]:
    """Return all pages of a list."""
    response = call(f"/{kind}?page={page}")
    next_page = response["meta"]["pagination"]["next_page"]
    return response[kind] + (listed(kind, next_page) if next_page else [])


def main() -> None:
    """Do nothing if the address is where it belongs, since the job is repeated."""
    address, own = ipaddress.ip_address(os.environ["SHOAL_ADDRESS"]), os.environ["SHOAL_HOLDER_ADDRESSES"].split()
    floating = [each for each in listed("floating_ips") if address in ipaddress.ip_network(each["ip"])]
    servers = [each for each in listed("servers") if (each["public_net"]["ipv4"] or {}).get("ip") in own]
    if not floating or not servers:
        sys.exit(f"the token's project has no {f'server at any of {own}' if floating else f'Floating IP {address}'}")
    if floating[0]["server"] == servers[0]["id"]:
        return
    action = call(f"/floating_ips/{floating[0]['id']}/actions/assign", {"server": servers[0]["id"]})["action"]
    for _ in range(MAX_POLLS):
        if action["status"] == "running":
            time.sleep(0.5)
            action = call(f"/actions/{action['id']}")["action"]
    if action["status"] != "success":
        sys.exit(f"the address was not assigned: {action['error'] or 'it takes too long'}")


# before the swarm names this job, it runs without a holder
if "SHOAL_HOLDER" in os.environ:
    try:
        main()
    except urllib.error.HTTPError as error:
        sys.exit(f"Hetzner answers {error.code}: {error.read(1000).decode(errors='replace')}")
