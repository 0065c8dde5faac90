"""Devices that containers request by name: GPUs (`--gpus`), and names of the Container Device Interface (CDI). Pure.

A complete name is `VENDOR/CLASS=NAME`, such as `nvidia.com/gpu=0`. Without the vendor (`gpu=0`), it stands for a device
of the first vendor that the node has.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from shoal.model.containers.requests import DriverRequest

CDI_DRIVER = "cdi"
GPU_CLASS = "gpu"
MAX_GPUS = 1024
# drivers that stand for a vendor's GPUs; a request without a driver names capabilities instead
_GPU_VENDORS = {"": "", "nvidia": "nvidia.com/", "nvidia.cdi": "nvidia.com/", "amd": "amd.com/"}
_GPU_CAPABILITIES = frozenset(
    {"gpu", "nvidia", "amd", "compute", "compat32", "graphics", "utility", "video", "display"}
)
_NAME = re.compile(r"(?:[A-Za-z][\w.-]*/)?[A-Za-z][\w.-]*=[\w][\w.:-]*", re.ASCII)


def is_device_name(text: str) -> bool:
    """Whether a text has the form of a CDI device name, with or without the vendor."""
    return _NAME.fullmatch(text) is not None


def requested_names(requests: Iterable[DriverRequest]) -> tuple[str, ...]:
    """Return the names of the devices in DeviceRequests. Raises ValueError, in Docker's words where it has some."""
    requests = tuple(requests)
    if sum(max(request.count, 0) for request in requests) > MAX_GPUS:
        raise ValueError(f"a container can have at most {MAX_GPUS} GPUs: lower the count, or ask for all")
    return tuple(dict.fromkeys(name for request in requests for name in _names_of(request)))


def _names_of(request: DriverRequest) -> Iterable[str]:
    if request.driver == CDI_DRIVER:
        if request.count or request.options:
            raise ValueError(f"unexpected {'count' if request.count else 'options'} in CDI device request")
        names = request.device_ids
    else:
        has_gpus = request.driver or any(_GPU_CAPABILITIES.issuperset(each) for each in request.capabilities)
        if request.driver not in _GPU_VENDORS or not has_gpus:
            raise ValueError(no_driver(request))
        if request.count and request.device_ids:
            raise ValueError("cannot set both Count and DeviceIDs on device request (--gpus)")
        numbers = ("all",) if request.count < 0 else tuple(map(str, range(request.count)))
        vendor = _GPU_VENDORS[request.driver]
        names = tuple(each if "=" in each else f"{vendor}{GPU_CLASS}={each}" for each in request.device_ids or numbers)
    for name in names:
        if not is_device_name(name):
            raise ValueError(f'invalid device name "{name}": use VENDOR/CLASS=NAME, such as nvidia.com/gpu=0')
    return names


def no_driver(request: DriverRequest) -> str:
    """Return Docker's message for a request that no driver can fulfil."""
    capabilities = " ".join(f"[{' '.join(each)}]" for each in request.capabilities)
    return f'could not select device driver "{request.driver}" with capabilities: [{capabilities}]'
