"""Validation of secrets and configs."""

from __future__ import annotations

from collections.abc import Callable

from shoal.core.containers.names import validate_payload_name
from shoal.errors import InvalidArgument, Unimplemented
from shoal.language.golang_functions import discreet_text
from shoal.language.golang_template import TemplateError, check
from shoal.model.containers.spec import Driver
from shoal.model.specs import ConfigSpec, SecretSpec

MAX_SECRET_BYTES = 512_000
MAX_CONFIG_BYTES = 1_024_000


def validate_secret(spec: SecretSpec) -> None:
    """Validate a new secret of 1 to 511,999 bytes. Raises InvalidArgument, or Unimplemented for a driver."""
    validate_payload_name(spec.name)
    if spec.driver is not None and spec.driver.name:
        raise Unimplemented("secret drivers are not supported: provide the secret's data")
    _check_templating(spec.templating)
    if not 0 < len(spec.data) < MAX_SECRET_BYTES:
        raise InvalidArgument(f"secret data must be larger than 0 and less than {MAX_SECRET_BYTES} bytes")
    _check_template(f"secret {spec.name}", spec.templating, spec.data, discreet_text)


def validate_config(spec: ConfigSpec) -> None:
    """Validate a new config of 1 to 1,023,999 bytes. Raises InvalidArgument."""
    validate_payload_name(spec.name)
    _check_templating(spec.templating)
    if not 0 < len(spec.data) < MAX_CONFIG_BYTES:
        raise InvalidArgument(f"config data must be larger than 0 and less than {MAX_CONFIG_BYTES} bytes")
    _check_template(f"config {spec.name}", spec.templating, spec.data, str)


def template_driver_refusal(kind: str, present: str, wanted: str) -> str:
    """Return why an existing secret or config can't get another template driver; empty if it is the same.

    Earlier versions of its data, to which services can roll back, were written for the present one.
    """
    if present == wanted:
        return ""
    return (
        f"template_driver can't be changed from {present or 'none'} to {wanted or 'none'}: "
        f"keep it, or give the {kind} a new `name:`"
    )


def _check_templating(driver: Driver | None) -> None:
    if driver is not None and driver.name not in ("", "golang"):
        raise InvalidArgument(f'invalid template driver "{driver.name}": use golang')


def _check_template(where: str, driver: Driver | None, data: bytes, describe: Callable[[TemplateError], str]) -> None:
    """Reject templates that no task could expand."""
    if driver is None or driver.name != "golang":
        return
    try:
        check(data.decode(errors="surrogateescape"))
    except TemplateError as error:
        raise InvalidArgument(f"{where}: its data is not a valid template: {describe(error)}") from None
