"""Sends the files and folders of a project that its services only read.

Each becomes a secret, since such folders hold keys. It is named by its content, so a change replaces the tasks that
use it, a rollback restores it, and a colleague's copy of the project changes nothing. What is too large for a secret
becomes an image, which tasks mount.
"""

from __future__ import annotations

import base64
import copy
import hashlib
import posixpath
import stat
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import click
import msgspec

from shoal.cli.effects import print_effects
from shoal.cli.stacks.project_files.folder_content import checkout_umask
from shoal.cli.stacks.project_files.ignored_files import unnamed_in_mount
from shoal.cli.stacks.project_files.private_files import real_path, withheld_files
from shoal.cli.stacks.project_files.scanning import IGNORED, OMITTED, PRIVATE, REPOSITORY, Form, Scan
from shoal.cli.stacks.project_files.served_repositories import (
    has_repositories_in_image,
    is_deployed_as_image,
    with_deployed_repositories,
)
from shoal.cli.stacks.project_files.uploads import TOO_LARGE, MountContent, Upload, deployed_files, shown
from shoal.cli.stacks.state import CurrentStack
from shoal.cli.windows import local_path
from shoal.compose.converting.folders import bind_mounts
from shoal.compose.converting.read_files import looks_written, may_be_only_read
from shoal.compose.file_choices import KEY, SEND
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.losses.generated import is_leftover
from shoal.core.project_files.delivery import EMPTIED, SEEMS_READ, Delivery, Way
from shoal.core.project_files.rights import usual_mode, with_usual_modes
from shoal.core.project_files.signatures import digest_of, signature
from shoal.core.services.database_images import is_database_server
from shoal.core.validation.payload import MAX_SECRET_BYTES
from shoal.language.file_archive import ARCHIVE_UID, PROJECT_FILE_LABEL, Entry, pack
from shoal.language.golang_json import decode_body
from shoal.language.host_paths import is_within
from shoal.language.sops import is_encrypted
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import Json
from shoal.lib.user_text import lenient_text
from shoal.model.base import replace
from shoal.model.containers.project_files import PROJECT, SentFiles
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import caution
from shoal.model.status.finding import listed

EMPTY_FOLDER = [Entry("", 0o755, None)]


def with_project_files(
    project: Project, stack: Stack, current: CurrentStack, deliveries: Mapping[str, Delivery]
) -> tuple[Stack, list[Upload], dict[str, MountContent]]:
    """Return the stack without the mounts of copies, the large ones, and the content of all by their names.

    What can't be sent stays a path on the nodes.
    """
    contents = {}
    stack = replace(stack, services=copy.deepcopy(stack.services), secrets=dict(stack.secrets))
    sources = sorted(source for source, delivery in deliveries.items() if delivery.way is Way.COPY)
    uploads = []
    for source in sources:
        try:
            is_emptied = deliveries[source] == EMPTIED
            withheld = _withheld(project, stack, current, source)
            scan = _scan(project, stack, source, Form.ARCHIVE, withheld)
            entries = _as_secret(project, stack, current, source, scan, is_emptied=is_emptied)
            if entries is not None:
                signatures = _signatures(entries)
            else:
                upload = _as_image(project, stack, current, source, scan.in_form(Form.IMAGE))
                uploads.append(upload)
                scan, signatures = upload.scan, upload.scan.files
            contents[_name(project, source)] = MountContent(
                signatures, is_emptied=is_emptied, withheld=scan.withheld, mount_points=scan.mount_points
            )
        except (OSError, ValueError, RuntimeError) as error:
            print_effects([caution(f"{source} is not sent, so the nodes need their own: {error}")])
    # a mount without :ro is a copy only by a guess, which is mentioned whenever its files are sent
    guessed = [_name(project, source) for source in sources if deliveries[source] == SEEMS_READ]
    new = {secret["Labels"].get(PROJECT_FILE_LABEL) for secret in stack.secrets.values() if "Data" in secret}
    names = [shown(name) for name in guessed if name in new]
    if names:
        click.echo(f"Sending {listed(names)} read-only; if a service writes to it, mount it with :rw")
    return stack, uploads, contents


def _signatures(entries: list[Entry]) -> dict[str, str]:
    files = {entry.path: entry.content for entry in entries if entry.content is not None}
    return {path: signature(stat.S_IFREG, hashlib.sha256(content).hexdigest()) for path, content in files.items()}


def _name(project: Project, source: str) -> str:
    return posixpath.relpath(source, project.directory)


def _scan(project: Project, stack: Stack, source: str, form: Form, withheld: Mapping[Path, str]) -> Scan:
    sent = (path for path, choice in stack.file_choices.items() if choice == SEND and is_within(path, source))
    forced = [path[len(source) + 1 :] for path in sent]
    root, directory = Path(local_path(source)), Path(local_path(project.directory))
    return Scan(root, directory, form, forced, withheld, set(_mount_points(stack, source)))


def _withheld(project: Project, stack: Stack, current: CurrentStack, source: str) -> dict[Path, str]:
    """Return the reasons by real path, for what a read-only mount doesn't get."""
    private = withheld_files(project, stack, (SEND, PROJECT))
    unnamed = unnamed_in_mount(project, stack, source, (SEND, PROJECT))
    withheld = {real_path(source) / path: why for path, why in unnamed.items()} | private
    only_leftovers = bool(unnamed) and all(
        is_leftover(path) for path in unnamed if real_path(source) / path not in private
    )
    if only_leftovers and _has_database(stack, source):
        # dropping the leftovers that it has got must not restart a database
        whole = _scan(project, stack, source, Form.ARCHIVE, private)
        if _is_deployed(stack, current, _name(project, source), whole):
            return private
    return withheld


def _has_database(stack: Stack, source: str) -> bool:
    users = (spec for spec in stack.services.values() if any(each["Source"] == source for each in bind_mounts(spec)))
    return any(is_database_server(decode_body(msgspec.json.encode(spec), ServiceSpec)) for spec in users)


def _is_deployed(stack: Stack, current: CurrentStack, name: str, scan: Scan) -> bool:
    secrets = (each for service in current.by_kind["service"] for each in deployed_secrets(current, service))
    with suppress(OSError, ValueError):
        if _secret_name(stack, pack(scan.entries() or [])[1]) in {each["SecretName"] for each in secrets}:
            return True
    return is_deployed_as_image(scan.in_form(Form.IMAGE), deployed_files(current, name))


def _mount_points(stack: Stack, source: str) -> Iterator[str]:
    """Yield the paths in a source at which its services have something else, as with `/dev/null:/www/.env`."""
    for spec in stack.services.values():
        container = spec["TaskTemplate"]["ContainerSpec"]
        payloads = [*container.get("Secrets", ()), *container.get("Configs", ())]
        targets = [mount["Target"] for mount in container.get("Mounts", ())]
        targets += [payload["File"]["Name"] for payload in payloads if "File" in payload]
        for outer in (mount["Target"] for mount in bind_mounts(spec) if mount["Source"] == source):
            yield from (posixpath.relpath(target, outer) for target in targets if is_within(target, outer))


def _check_left_out(scan: Scan, name: str) -> None:
    """A read-only mount is sent whole or not at all, except for repositories and withheld files. Raises ValueError."""
    for path, why in scan.left_out.items():
        if why not in (REPOSITORY, PRIVATE, OMITTED, IGNORED):
            raise ValueError(f"{shown(name, path)}: {why}; replace it with a copy")


def _warn_of_repositories(scan: Scan, name: str, *, is_kept: bool) -> None:
    outcome = "will be taken from the service when the mount next changes" if is_kept else "is not sent"
    for path in (path for path, why in scan.left_out.items() if why == REPOSITORY):
        warning = f"{shown(name, path)} {outcome}: {REPOSITORY}"
        if path in scan.repositories:
            warning += f"; if the service needs it, add `{KEY}: {{{shown(name, path)}: {SEND}}}` to the file"
        print_effects([caution(warning)])


def _secret_name(stack: Stack, digest: str) -> str:
    return f"{stack.name[:40]}_files-{digest[:16]}"


def _without_umask(entries: list[Entry], umask: int, is_deployed: Callable[[list[Entry]], bool]) -> list[Entry]:
    """A colleague's umask must restart nothing."""
    usual = [entry._replace(mode=usual_mode(entry.mode, umask)) for entry in entries]
    if usual != entries and not is_deployed(entries) and is_deployed(usual):
        return usual
    return entries


def _as_secret(
    project: Project, stack: Stack, current: CurrentStack, source: str, scan: Scan, *, is_emptied: bool
) -> list[Entry] | None:
    """Return what the secret has. Return None, and change nothing, if the files have to be an image."""

    def is_deployed(entries: list[Entry]) -> bool:
        return _secret_name(stack, pack(entries)[1]) in current.by_kind["secret"]

    path, name = Path(local_path(source)), _name(project, source)
    entries = scan.entries() if path.exists() else EMPTY_FOLDER
    if entries is None:
        return None
    _check_left_out(scan, name)
    taken = with_deployed_repositories(scan, lambda whole: is_deployed(whole.entries() or []))
    if taken is not scan:
        entries = taken.entries() or []
    if path.exists():
        entries = _without_umask(entries, checkout_umask(project), is_deployed)
    data, digest = pack(entries)
    if len(data) >= MAX_SECRET_BYTES:
        return None
    deployed = deployed_files(current, name)
    if path.exists() and has_repositories_in_image(scan.in_form(Form.IMAGE), deployed):
        return None
    _warn_of_repositories(scan, name, is_kept=taken is not scan)
    secret = _secret_name(stack, digest)
    stack.secrets[secret] = {"Name": secret, "Labels": {NAMESPACE_LABEL: stack.name, PROJECT_FILE_LABEL: name}}
    if secret not in current.by_kind["secret"]:
        stack.secrets[secret]["Data"] = base64.b64encode(data).decode()
        if not path.exists() and not is_emptied:
            print_effects([caution(f"{shown(name)} doesn't exist, so the folder is empty, as with Compose")])
        if any(is_encrypted(lenient_text(entry.content or b"")) for entry in entries):
            remedy = "decrypt it first, unless the service does that"
            print_effects([caution(f"{shown(name)} is still encrypted by SOPS; {remedy}")])
    # a file that not everybody may read needs its owner
    private = ((path / entry.path).stat().st_uid for entry in entries if not entry.mode & 0o004)
    _mount_secret(stack, current, source, secret, owner=str(next(private, 0)))
    return entries


def _mount_secret(stack: Stack, current: CurrentStack, source: str, secret: str, owner: str) -> None:
    """Replace the mounts of a source by a secret. Its UID marks it as an archive, so its GID has the files' owner."""
    for service, target in _remove_mounts(stack, source):
        # a colleague's user must restart nothing
        owners = (
            reference["File"]["GID"]
            for reference in deployed_secrets(current, service)
            if reference["SecretName"] == secret
        )
        file = {"Name": target, "UID": ARCHIVE_UID, "GID": next(owners, owner), "Mode": 0o444}
        container = stack.services[service]["TaskTemplate"]["ContainerSpec"]
        container.setdefault("Secrets", []).append({"SecretName": secret, "File": file})


def deployed_secrets(current: CurrentStack, service: str) -> list[Json]:
    item = current.by_kind["service"].get(service)
    if not item:
        return []
    return list(item["Spec"]["TaskTemplate"]["ContainerSpec"].get("Secrets") or ())


def _as_image(project: Project, stack: Stack, current: CurrentStack, source: str, scan: Scan) -> Upload:
    """Take the mounts of a source out of the stack, and return what must be sent for them. Raises ValueError."""
    name = _name(project, source)
    if not scan.read():
        raise ValueError(f"{TOO_LARGE}; put it into the image with build:")
    _check_left_out(scan, name)
    taken = with_deployed_repositories(scan, lambda whole: is_deployed_as_image(whole, deployed_files(current, name)))
    _warn_of_repositories(scan, name, is_kept=taken is not scan)
    usual = with_usual_modes(taken.files, checkout_umask(project))
    if any(sent.content == f"r{digest_of(usual)}" for sent in deployed_files(current, name)):
        # a colleague's umask must restart nothing
        taken.files = usual
    files = SentFiles(name=name, content=f"r{digest_of(taken.files)}", is_mounted=True)
    return Upload(taken, files, _remove_mounts(stack, source))


def seems_only_read(project: Project, stack: Stack, source: str, mounts: list[Json]) -> bool:
    """Guess from names and content whether a mount without `:ro` has only scripts or settings."""
    is_folder = Path(local_path(source)).is_dir()
    # one service may generate the configuration of another
    if len({(mount.get("ReadOnly"), mount["Target"] if is_folder else "") for mount in mounts}) > 1:
        return False
    if not all(may_be_only_read(source, mount["Target"], is_folder=is_folder) for mount in mounts):
        return False
    try:
        # nothing is sent here, and a choice about `.env` must not change the way of its folder
        scan = _scan(project, stack, source, Form.ARCHIVE, {})
        entries = scan.entries()
        _check_left_out(scan, source)
    except (OSError, ValueError, RuntimeError):
        return False
    return entries is not None and not looks_written(entries)


def _remove_mounts(stack: Stack, source: str) -> list[tuple[str, str]]:
    """Return the services that had a mount of this source, each with its target."""
    users = []
    for name, spec in stack.services.items():
        of_source = [mount for mount in bind_mounts(spec) if mount["Source"] == source]
        for mount in of_source:
            spec["TaskTemplate"]["ContainerSpec"]["Mounts"].remove(mount)
            users.append((name, mount["Target"]))
    return users
