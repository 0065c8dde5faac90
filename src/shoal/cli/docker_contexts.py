"""The files of the docker command's contexts."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path


def metadata_name(name: str) -> Path:
    """Return the path of a context's metadata in docker's directory."""
    return Path("contexts/meta", hashlib.sha256(name.encode()).hexdigest(), "meta.json")


def make_metadata(name: str, host: str) -> str:
    endpoint = {"Host": host, "SkipTLSVerify": False}
    return json.dumps({"Name": name, "Metadata": {"Description": "Shoal"}, "Endpoints": {"docker": endpoint}})
