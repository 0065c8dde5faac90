"""Converts requests for GPUs, `gpus` and `deploy.resources.reservations.devices`, to names of devices."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.compose.loading.cursor import Cursor
from shoal.language.device_names import requested_names
from shoal.model.containers.requests import DriverRequest

ALL = -1
_KEYS = frozenset({"driver", "count", "device_ids", "capabilities", "options"})


def gpu_names(service: Mapping[str, Cursor]) -> list[str]:
    """Return the names of the devices that a service requests. Raises InvalidArgument."""
    requests = []
    if gpus := service.get("gpus"):
        requests += gpus.elements() if gpus.is_sequence else [gpus]
    deploy = service.get("deploy")
    resources = deploy.field("resources") if deploy else None
    reservations = resources.field("reservations") if resources else None
    if devices := reservations.field("devices") if reservations else None:
        requests += devices.elements()
    return list(dict.fromkeys(name for request in requests for name in _names(request)))


def _names(cursor: Cursor) -> tuple[str, ...]:
    if not cursor.is_mapping:
        if cursor.text() != "all":
            raise cursor.error("use all, or a list of devices")
        return requested_names([DriverRequest(count=ALL, capabilities=(("gpu",),))])
    fields = cursor.fields(_KEYS)
    device_ids = tuple(fields["device_ids"].texts()) if "device_ids" in fields else ()
    if "count" in fields:
        count = ALL if fields["count"].value == "all" else fields["count"].integer()
    else:
        count = 0 if device_ids else ALL
    request = DriverRequest(
        driver=fields["driver"].text() if "driver" in fields else "",
        count=count,
        device_ids=device_ids,
        capabilities=(tuple(fields["capabilities"].texts()) if "capabilities" in fields else ("gpu",),),
    )
    try:
        return requested_names([request])
    except ValueError as error:
        raise cursor.error(str(error)) from None
