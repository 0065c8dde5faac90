"""Reaches an ACME server through a short-lived process (`ca/acme_process.py`)."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from pathlib import Path

import msgspec

import shoal
from shoal.model.acme import AcmeRequest, AcmeResponse

# enough for a DNS record to spread, and for the order
PROCESS_SECONDS = 480.0


async def request_from_acme_server(request: AcmeRequest) -> AcmeResponse:
    """Return the server's response; every failure is one, too."""
    pipe = asyncio.subprocess.PIPE
    environment = {**os.environ, "PYTHONPATH": str(Path(shoal.__file__).parent.parent)}
    try:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-P", "-m", "shoal.ca.acme_process", stdin=pipe, stdout=pipe, stderr=pipe, env=environment
        )
    except OSError as error:
        return AcmeResponse(error=f"the leader can't start its ACME client: {error}")
    try:
        async with asyncio.timeout(PROCESS_SECONDS):
            output, errors = await process.communicate(msgspec.json.encode(request))
    except TimeoutError:
        return AcmeResponse(error=f"{request.directory} has not answered within {PROCESS_SECONDS:.0f} s")
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    try:
        return msgspec.json.decode(output, type=AcmeResponse)
    except msgspec.DecodeError:
        last_line = errors.decode(errors="replace").strip().rpartition("\n")[2]
        return AcmeResponse(error=f"the leader's ACME client has failed: {last_line or process.returncode}")
