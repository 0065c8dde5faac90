"""Finds the mounts that stay in production because a deployment leaves their services alone."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cli.stacks.project_files.read_only import deployed_secrets
from shoal.cli.stacks.state import CurrentStack
from shoal.language.file_archive import PROJECT_FILE_LABEL
from shoal.model.containers.project_files import sent_files


def mounts_of(current: CurrentStack, services: Iterable[str]) -> set[str]:
    """Return the names in the project of what these deployed services mount."""
    names = set[str]()
    for service in services:
        container = current.by_kind["service"][service]["Spec"]["TaskTemplate"]["ContainerSpec"]
        names.update(files.name for files in sent_files(container.get("Labels") or {}).values())
        for reference in deployed_secrets(current, service):
            secret = current.by_kind["secret"].get(reference["SecretName"])
            labels = (secret["Spec"].get("Labels") or {}) if secret else {}
            if PROJECT_FILE_LABEL in labels:
                names.add(labels[PROJECT_FILE_LABEL])
    return names
