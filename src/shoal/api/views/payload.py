"""Converts secrets and configs to Docker's JSON. A secret's data is never included."""

from __future__ import annotations

from shoal.api.views.shared import as_json, meta_view, with_labels
from shoal.lib.json_types import Json
from shoal.model.objects import Config, Secret


def secret_view(secret: Secret) -> Json:
    """Return a secret without its data."""
    spec = with_labels(as_json(secret.spec))
    spec.pop("Data", None)
    return meta_view(secret.id, secret.meta) | {"Spec": spec}


def config_view(config: Config) -> Json:
    """Return a config with its data in base64."""
    return meta_view(config.id, config.meta) | {"Spec": with_labels(as_json(config.spec))}
