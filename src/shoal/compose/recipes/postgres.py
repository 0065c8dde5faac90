"""The services, volume and network that `provider: {type: postgres}` stands for."""

from __future__ import annotations

import json
import posixpath
import re
import zlib
from collections.abc import Collection
from typing import Any

from shoal.compose.loading.cursor import Cursor
from shoal.compose.object_names import declared_name
from shoal.compose.recipes.earlier_images import check_command
from shoal.compose.recipes.postgres_options import Options, read_options
from shoal.language.host_paths import is_within
from shoal.language.stack_labels import RECIPE_IMPORT_PATH, RECIPE_LABEL, RECIPE_MEMBER
from shoal.lib.json_types import Json
from shoal.recipes.postgres.records import ROLE_FILE_PREFIX

CHECK, APPLY = "check", "apply"
# on the check of a database that would start empty: the volume or folder that the overridden service has
LEFT_OUT_LABEL = "io.shoal.recipe.left-out"
# The image is built when the swarm lacks it, and not by --build, so this is no ordinary section `build`.
BUILD_KEY = "x-recipe-build"
# Raise it when an image of the last revision would misread these services: only then does a deployment build anew.
REVISION = 1
DATA, PROGRAM = "/var/lib/postgresql/data", "/opt/recipe/shoal/recipes/postgres"
# from version 18 on, the image keeps its data in /var/lib/postgresql/VERSION/docker
_VERSIONED_DATA = re.compile(r"/var/lib/postgresql/(?P<version>\d+)(/docker)?")
_REFUSED = {
    "command": "write its settings as the option parameters",
    "entrypoint": "the recipe has its own",
    "build": "use the options packages and extensions",
    "user": "the server runs as postgres",
    "hostname": "members have names of their own",
    "network_mode": "the recipe needs networks",
    "read_only": "the recipe writes to /run and /tmp",
    "scale": "use the option members",
}
_REPLACED = ("provider", "healthcheck", "restart", "stop_signal")
_SHARED = ("logging", "extra_hosts", "dns", "dns_search", "dns_opt", "platform", "configs")
_ONCE = {"restart_policy": {"condition": "none"}}
COMPLETED = {"condition": "service_completed_successfully"}


class PostgresRecipe:
    """Everything raises InvalidArgument."""

    def __init__(self, stack: str, name: str, service: Cursor, secrets: Collection[str], networks: Json) -> None:
        self._stack, self._name, self._declared_networks = stack, name, networks
        self._fields = {key: each for key, each in service.fields().items() if each.value is not None}
        self._deploy = self._mapping("deploy")
        self._options: Options = read_options(service, self._fields["provider"], secrets)
        self._packages = " ".join(self._options.settings.packages)
        variant = f"-{zlib.crc32(self._packages.encode()):08x}" if self._packages else ""
        # the name of a project may have spaces and accents
        prefix = re.sub(r"[^a-z0-9_.-]", "", f"{stack}-{name}".lower()).lstrip("_.-")
        self._image = f"{prefix}-postgres:{REVISION}{variant}"
        # the key of the volume, and of a network with a way out to the archive
        self._own = f"{name}-members"
        for key in sorted(self._fields.keys() & _REFUSED.keys()):
            raise self._fields[key].error(f"{_REFUSED[key]}; remove it, or write {key}: !reset null beside provider")
        for key, usual in (("mode", "replicated"), ("replicas", "1")):
            if key in self._deploy and self._deploy[key].text() != usual:
                raise self._deploy[key].error("remove it, and use the option members")

    def sections(self) -> dict[str, Json]:
        name = self._name
        services = {
            name: self._members(),
            f"{name}-{CHECK}": self._check(),
            f"{name}-{APPLY}": self._job(APPLY, {}) | {"depends_on": {f"{name}-{CHECK}": COMPLETED}},
            f"{name}-rehearsal": self._rehearsal(),
        }
        if self._options.wish.members > 1:
            services[f"{name}-etcd"] = self._etcd()
        volumes = {self._own: {"name": "{{.Service.Name}}-{{.Task.Slot}}"}}
        return {"services": services, "volumes": volumes, "networks": {self._own: {}}}

    def _mapping(self, key: str) -> dict[str, Cursor]:
        return self._fields[key].fields() if key in self._fields else {}

    def _values(self, key: str) -> Json:
        return {name: each.value for name, each in self._mapping(key).items()}

    def _elements(self, key: str) -> list[Cursor]:
        return self._fields[key].elements() if key in self._fields else []

    def _task(self, role: str, labels: Json) -> Json:
        options = self._options
        own_secrets = {"recipe-password": options.password, "recipe-archive": options.archive}
        if role in (CHECK, APPLY):
            own_secrets |= {ROLE_FILE_PREFIX + name: key for name, key in options.role_passwords.items()}
        return {
            **{key: self._fields[key].value for key in _SHARED if key in self._fields},
            "image": self._image,
            "command": [role],
            "init": True,
            "environment": {"RECIPE_SERVICE": "{{.Service.Name}}", "RECIPE_SETTINGS": options.settings.encode()},
            "networks": {self._own: None},
            "secrets": [
                *(each.value for each in self._elements("secrets")),
                *({"source": key, "target": target, "mode": 0o400} for target, key in own_secrets.items()),
            ],
            "deploy": {
                **({"placement": self._deploy["placement"].value} if "placement" in self._deploy else {}),
                "labels": {RECIPE_LABEL: role, "shoal.backup.skip": "all", **labels},
            },
        }

    def _members(self) -> Json:
        """Tasks are the same for one member and for three, and for all generations and versions."""
        settings, count = self._options.settings, self._options.wish.members
        labels = _member_labels(count, "8009/readiness") | {
            "shoal.primary": "busybox wget -qO- http://127.0.0.1:8009/primary",
            "shoal.backup.external": f"sh {PROGRAM}/saved.sh",
            # an import or a restore takes as long as it takes
            "shoal.update.progress-deadline": "24h",
        }
        task = self._task(RECIPE_MEMBER, labels | self._user_labels())
        variables = {
            name: value
            for name, value in self._values("environment").items()
            if not name.startswith(("PG", "POSTGRES_"))
        }
        variables |= dict.fromkeys(("PGUSER", "POSTGRES_USER"), settings.user)
        variables |= dict.fromkeys(("PGDATABASE", "POSTGRES_DB"), settings.database)
        # returning to the plain service would hide the rows since the import
        update = {"order": "stop-first", "failure_action": "pause" if settings.volume_import else "rollback"}
        policies = {"update_config": update, "rollback_config": {"order": "stop-first"}, "restart_policy": {}}
        return {
            "shm_size": "256m",
            **{key: each.value for key, each in self._fields.items() if key not in _REPLACED},
            **task,
            BUILD_KEY: {"packages": self._packages},
            "hostname": "{{.Service.Name}}-{{.Task.Slot}}",
            "environment": variables | task["environment"],
            "networks": self._all_networks(),
            "volumes": self._mounts(),
            "stop_grace_period": "2m",
            "depends_on": self._values("depends_on") | {f"{self._name}-{CHECK}": COMPLETED},
            "deploy": self._values("deploy") | task["deploy"] | policies | {"replicas": count},
        }

    def _user_labels(self) -> dict[str, str]:
        """The archive takes the place of the plain service's backups."""
        labels = self._deploy["labels"].labels() if "labels" in self._deploy else {}
        return {key: value for key, value in labels.items() if not key.startswith("shoal.backup.")}

    def _all_networks(self) -> Json:
        return (self._values("networks") or {"default": None}) | {self._own: None}

    def _data_mounts(self) -> list[Cursor]:
        """Return the mounts that may hold the data of the overridden service."""
        folders = self._data_folders()

        def has_data(mount: Cursor) -> bool:
            target = _ends(mount)[1]
            return target == DATA or any(is_within(folder, target) for folder in folders)

        return list(filter(has_data, self._elements("volumes")))

    def _data_folders(self) -> list[str]:
        """Return where the overridden service may keep its data. Only the mounts tell which image's default it had."""
        if named := self._values("environment").get("PGDATA"):
            return [posixpath.normpath(str(named))]
        targets = [_ends(each)[1] for each in self._elements("volumes")]
        versions = {found["version"] for each in targets if (found := _VERSIONED_DATA.fullmatch(each))}
        versioned = [f"/var/lib/postgresql/{each}/docker" for each in sorted(versions)]
        return [DATA, *versioned] if DATA in targets or not versioned else versioned

    def _former_sources(self) -> list[str]:
        """Return the source of the innermost mount around each of those folders."""
        by_depth = sorted(map(_ends, self._data_mounts()), key=lambda ends: len(ends[1]))
        sources = []
        for folder in self._data_folders():
            around = [ends for ends in by_depth if is_within(folder, ends[1])] or by_depth
            sources += [source for source, _ in around[-1:] if source]
        return sources

    def _former_source(self) -> str:
        return "".join(self._former_sources()[-1:])

    def _mounts(self) -> list[Any]:
        former = [each.value for each in self._data_mounts()]
        mounts = [
            f"{self._own}:{DATA}",
            *(each.value for each in self._elements("volumes") if each.value not in former),
        ]
        if not self._options.settings.volume_import:
            return mounts
        if not self._former_source():
            raise self._options.fields["import"].error(f"there is no volume to import; mount it at {DATA}, as before")
        if len(sources := set(self._former_sources())) > 1:
            names = " and ".join(sorted(sources))
            raise self._options.fields["import"].error(f"{names} may have the data; name its folder in PGDATA")
        # it is only read, but a task that couldn't write to it wouldn't stay on its node
        return [*mounts, f"{self._former_source()}:{RECIPE_IMPORT_PATH}"]

    def _job(self, role: str, labels: Json) -> Json:
        task = self._task(role, labels)
        places = {"": self._fields["provider"].where} | {key: each.where for key, each in self._options.fields.items()}
        task["environment"] |= {"RECIPE_WISH": self._options.wish.encode(), "RECIPE_PLACES": json.dumps(places)}
        task["deploy"] |= {"mode": "replicated-job", **_ONCE}
        return task

    def _check(self) -> Json:
        labels = {} if self._options.wish.origin else {LEFT_OUT_LABEL: self._former_source()}
        # without the database's aliases
        networks = dict.fromkeys(self._all_networks())
        job = self._job(CHECK, labels)
        key = next(iter(networks))
        network = declared_name(self._stack, "network", key, self._declared_networks.get(key))
        job["environment"]["RECIPE_NETWORK"] = network
        return job | {"networks": networks, "command": check_command(self._options, PROGRAM)}

    def _rehearsal(self) -> Json:
        schedule = {"enable": "true", "schedule": "0 4 * * *", "skip-running": "true"}
        task = self._task("rehearsal", {f"swarm.cronjob.{key}": value for key, value in schedule.items()})
        task["deploy"] |= {"replicas": 0, **_ONCE}
        return task

    def _etcd(self) -> Json:
        count = self._options.wish.members
        # the members write all of it again, so nothing is ever lost with it
        labels = _member_labels(count, "2379/health") | {"shoal.backup.external": "disposable"}
        labels |= {key: value for key, value in self._user_labels().items() if key.startswith("shoal.quorum.")}
        task = self._task("etcd", labels)
        return {
            **{key: task[key] for key in ("image", "networks", "logging", "platform") if key in task},
            "entrypoint": ["sh", f"{PROGRAM}/start-etcd.sh"],
            "hostname": "{{.Service.Name}}-{{.Task.Slot}}",
            "volumes": [f"{self._own}:{DATA}"],
            "deploy": task["deploy"] | {"replicas": count},
        }


def _member_labels(count: int, readiness: str) -> dict[str, str]:
    return {
        **({"shoal.quorum": "true", "shoal.quorum.replace-after": "30m"} if count > 1 else {"shoal.stateful": "true"}),
        "shoal.ready": f"busybox wget -qO- http://127.0.0.1:{readiness}",
        # connections never fall idle, and no successor is elected before the primary has stopped
        "shoal.drain": "0s",
    }


def _ends(mount: Cursor) -> tuple[str, str]:
    """Return the source and the target."""
    if mount.is_mapping:
        source, target = (str(mount.value.get(key) or "") for key in ("source", "target"))
    else:
        source, target = mount.text().split(":")[:2] if ":" in mount.text() else ("", mount.text())
    return source, posixpath.normpath(target)
