"""Points the A record of each name in NAMES, in the Cloudflare zone ZONE_ID, at the holder's public address."""

from __future__ import annotations

import ipaddress
import json
import os
import sys
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

API = os.environ.get("API", "https://api.cloudflare.com/client/v4")
TOKEN = Path(os.environ.get("TOKEN_FILE", "/run/secrets/provider_token")).read_text().strip()


def call(method: str, suffix: str, body: dict | None = None) -> list[dict]:
    """Read or change records. Any error fails the job, which Shoal then repeats and reports."""
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    url = f"{API}/zones/{os.environ['ZONE_ID']}/dns_records{suffix}"
    request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)  # noqa: S310
    with urllib.request.urlopen(request, timeout=10) as response:  # noqa: S310
        reply = json.load(response)
    return reply["result"] if reply["success"] else sys.exit(f"Cloudflare refuses: {reply['errors']}")


def main() -> None:
    """Change nothing but the address, so that a record keeps its time to live and stays proxied."""
    own = map(ipaddress.ip_address, os.environ["SHOAL_HOLDER_ADDRESSES"].split())
    public = [str(each) for each in own if isinstance(each, ipaddress.IPv4Address) and each.is_global]
    if not public:
        sys.exit(f"node {os.environ['SHOAL_HOLDER']} has no public IPv4 address")
    for name in os.environ["NAMES"].split() or sys.exit("NAMES is empty"):
        found = call("GET", "?" + urllib.parse.urlencode({"type": "A", "name.exact": name}))
        records = [each for each in found if each["name"].lower() == name.lower()]
        if len(records) != 1:
            sys.exit(f"{name} must have exactly one A record, and has {len(records)}")
        if records[0]["content"] not in public:
            call("PATCH", f"/{records[0]['id']}", {"content": public[0]})


# before the swarm names this job, it runs without a holder
if "SHOAL_HOLDER" in os.environ:
    try:
        main()
    except urllib.error.HTTPError as error:
        sys.exit(f"Cloudflare answers {error.code}: {error.read(1000).decode(errors='replace')}")
