"""Manifests as different programs write them."""

from __future__ import annotations

import json

import pytest

from shoal.engine.images.formats import parse_manifest
from shoal.errors import InvalidArgument

CONFIG = {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": f"sha256:{'1' * 64}", "size": 2}


@pytest.mark.parametrize("layers", [{"layers": None}, {"layers": []}, {}])
def test_an_image_without_files_has_no_layers(layers: dict[str, object]) -> None:
    """Go writes null for an empty list, as BuildKit does for `FROM scratch` with nothing but settings."""
    assert parse_manifest(json.dumps({"schemaVersion": 2, "config": CONFIG} | layers).encode()).layers == ()


@pytest.mark.parametrize("document", [{"schemaVersion": 1, "fsLayers": []}, {"schemaVersion": 2, "manifests": []}])
def test_other_formats_are_refused(document: dict[str, object]) -> None:
    with pytest.raises(InvalidArgument, match="rebuild the image"):
        parse_manifest(json.dumps(document).encode())
