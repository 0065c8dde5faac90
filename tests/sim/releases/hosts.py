"""Simulated hosts with built images and real folders. The node's own code writes the project's files to these."""

from __future__ import annotations

import contextlib
import hashlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from shoal.agent.images import ImageSource
from shoal.agent.volumes import project_files
from shoal.cli.services.sending import ResolvedImage
from shoal.engine.project_files.filled_mount import FilledMount
from shoal.errors import NotFound
from shoal.language.image_reference import has_registry, parse_reference
from shoal.model.base import Done, replace
from shoal.model.containers.container import ImageRecord
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.volumes import calls
from shoal.rpc.relay import ManagerEnd
from tests.doubles.lookups import RESOLVE_IMAGES, for_each_image
from tests.sim.cluster.apps import variables
from tests.sim.cluster.light.volumes import Daemon
from tests.sim.releases.model import UNKNOWN, Release
from tests.sim.swarm.host import Host

CODE_FILE = "index.php"
OWNER = (os.getuid(), os.getgid())


class Images:
    """What has been built or sent, on the first host. `contents`: by digest, a text or a folder."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.contents: dict[str, str | Path] = {}
        self.listed: list[SharedImage] = []
        self.builder: ReleaseHost | None = None

    def build(self, tag: str, content: str, *, by_hand: bool = False) -> None:
        reference = parse_reference(tag).with_default_tag()
        untagged = [replace(each, tag="") if each.repository == reference.name else each for each in self.listed]
        image = self._add(reference.name, content, content, untagged, tag=reference.tag, is_of_deployment=not by_hand)
        records = self.builder.engine.images._records
        records[tag] = ImageRecord(id=image.digest, tags=(tag, reference.familiar))

    def send(self, _client: object, stack: str, upload: object) -> str:
        copy = self._directory / "images" / str(len(self.contents))
        shutil.copytree(upload.scan.root, copy)
        return f"{stack}-files@{self._add(f'docker.io/library/{stack}-files', str(copy), copy, self.listed).digest}"

    def _add(self, repository: str, key: str, content: str | Path, others: list, **fields: object) -> SharedImage:
        digest = f"sha256:{hashlib.sha256(key.encode()).hexdigest()}"
        self.contents[digest] = content
        fields["tagged_at_ns"] = self.builder.clock.now_ns()
        image = SharedImage(repository=repository, digest=digest, os="linux", architecture="amd64", **fields)
        self.listed = [image, *(each for each in others if each.digest != digest)]
        self.builder.agent.report_description()
        self.builder._world.pass_seconds(0.2)
        return image

    def digest_of(self, tag: str) -> str:
        name = parse_reference(tag).name
        return next((each.digest for each in self.listed if each.repository == name and each.tag), "")

    def resolve(self, _client: object, image: str, *_: object, **__: object) -> ResolvedImage:
        digest = self.digest_of(image)
        return ResolvedImage(f"{image}@{digest}" if digest else image)


class _SwarmImages:
    def __init__(self, host: ReleaseHost) -> None:
        self._host = host

    async def find(self, name: str, chosen: tuple) -> str:
        images = self._host.images
        digest = chosen[0].digest if chosen else name.partition("@")[2] or images.digest_of(name)
        if digest not in images.contents:
            raise NotFound(f"no node has {name}")
        self._host.engine.images._records[digest] = ImageRecord(id=digest)
        return digest


class _Rows(dict):
    """The rows of a volume are numbers. Those of a folder are its files, as rsync and restic copy them."""

    def __init__(self, host: ReleaseHost) -> None:
        super().__init__()
        self._host = host

    def __contains__(self, name: str) -> bool:
        return self._host.path_of(name).exists() if name.startswith("/") else super().__contains__(name)

    def get(self, name: str, default: object = None) -> object:
        if not name.startswith("/") or name not in self:
            return super().get(name, default)
        folder, rows = self._host.path_of(name), []
        for path in (folder, *sorted(folder.rglob("*"))):
            attributes = {key: os.getxattr(path, key).hex() for key in os.listxattr(path)}
            rows.append([os.path.relpath(path, folder), None if path.is_dir() else path.read_text(), attributes])
        return rows

    def put_folder(self, name: str, rows: list) -> None:
        folder = self._host.path_of(name)
        copy = folder.with_name("arriving")
        copy.mkdir(parents=True)
        for path, text, attributes in rows:
            if text is None:
                (copy / path).mkdir(exist_ok=True)
            else:
                (copy / path).write_text(text)
            for key, value in attributes.items():
                os.setxattr(copy / path, key, bytes.fromhex(value))
        self.retire(name)
        copy.rename(folder)

    def retire(self, name: str) -> None:
        """It is kept, so that no later folder gets its inode."""
        folder = self._host.path_of(name)
        if folder.exists():
            folder.rename(self._host.root / f"old-{self._host.ids.new()}")


class _Daemon(Daemon):
    def _has(self, volume: str) -> bool:
        return volume in self._host.volumes.rows or super()._has(volume)

    async def handle(self, end: object, receive: object, call: calls.DataCall) -> None:
        engine = self._host.engine
        if isinstance(call, calls.CompareMounts):
            answers = [engine.filled_mount(each.source, each.name).answer(each) for each in call.mounts]
            await end.send(calls.MountsCompared(mounts=tuple(filter(None, answers))))
        elif type(call).__name__ == "ApplyFiles":
            await project_files.apply_files(self._parts, call)
            await end.send(Done())
        else:
            await super().handle(end, receive, call)

    async def _survey_volumes(self, *_: object) -> calls.VolumesFound:
        names = self._host.engine.volumes._records
        return calls.VolumesFound(volumes=tuple(calls.FoundVolume(name=name, size_bytes=1) for name in names))

    async def _survey_folders(self, call: calls.SurveyFolders, *_: object) -> calls.FoldersFound:
        found = tuple(calls.FoundFolder(path=path, size_bytes=1) for path in call.paths if self._has(path))
        return calls.FoldersFound(folders=found, free_bytes=1 << 40)

    async def _replace_with(self, call: calls.AdoptCopies) -> None:
        volumes = self._host.volumes
        folders = [name for name in call.volumes if name.startswith("/")]
        for name in folders:
            if volumes.origins.get(name) != call.move_id:
                self._refuse_writers(name)
                volumes.rows.put_folder(name, self._copies[call.move_id][name])
                volumes.origins[name] = call.move_id
        await super()._replace_with(replace(call, volumes=tuple(set(call.volumes) - set(folders))))

    async def remove(self, name: str) -> None:
        if name.startswith("/"):
            self._host.volumes.rows.retire(name)
            self._host.volumes.pool.stacks.pop(name, None)
        else:
            await super().remove(name)


class ReleaseHost(Host):
    """`got_at_start`: by container id."""

    directory: Path
    images: Images

    def __init__(self, world: object, number: int) -> None:
        super().__init__(world, number)
        self.root = self.directory / self.name
        (self.root / "data").mkdir(parents=True)
        self.volumes.rows, self.volumes._daemon_type = _Rows(self), _Daemon
        self.got_at_start: dict[str, Release] = {}
        if number == 1:
            self.images.builder = self
        engine = self.engine
        engine.source_on_host = lambda source: str(self.path_of(source))
        engine.device_names = tuple
        engine.filled_mount = lambda source, name: FilledMount(self.root / "data", str(self.path_of(source)), name)
        engine.fill_mount, engine.check_start = self._fill_mount, self._before_start

    def path_of(self, source: str) -> Path:
        return self.root / "files" / source.lstrip("/")

    def _image_source(self) -> ImageSource:
        return ImageSource(self.engine, True, _SwarmImages(self), self._pull)

    async def _pull(self, name: str, credentials: object) -> object:
        if has_registry(name) or "@" in name:
            raise NotFound(f"manifest for {name} not found")
        async for progress in super()._pull(name, credentials):
            yield progress

    def _equip(self, agent: object) -> None:
        super()._equip(agent)
        if self is self.images.builder:
            describe = agent._describe
            agent._describe = lambda: replace(describe(), images=tuple(self.images.listed))

    async def _fill_mount(self, source: str, filling: object) -> None:
        self._fill(source, filling, may_write=False)

    def _fill(self, source: str, filling: object, *, may_write: bool) -> None:
        origin = self.images.contents.get(filling.image_id)
        self.engine.filled_mount(source, filling.files.name).fill(filling, origin, OWNER, may_write=may_write)

    def _before_start(self, container_id: str) -> None:
        config = self.engine.get(container_id).config
        sources = {mount.target: mount.source for mount in config.mounts}
        for filling in config.fillings:
            self._fill(sources[filling.target], filling, may_write=True)
        self.got_at_start[container_id] = self.got_by(container_id)

    def got_by(self, container_id: str) -> Release:
        """Return what a container has at this moment."""
        container = self.engine.get(container_id)
        config, told = container.config, variables(container.config.env)
        folders = [self.path_of(mount.source) for mount in config.mounts if mount.type == "bind"]
        return Release(
            image=self.images.contents.get(container.image_id, container.image_id),
            variable=told.get("RELEASE", ""),
            secret="".join(file.content.decode() for file in config.files),
            files=(folders[0] / CODE_FILE).read_text() if folders else UNKNOWN,
            hotfix=told.get("HOTFIX", ""),
        )


@contextlib.contextmanager
def release_hosts(directory: Path) -> Iterator[Images]:
    """Give these hosts to a swarm that begins in the block. A built image has the text of its Dockerfile."""
    images = Images(directory)
    host_type = type("Host", (ReleaseHost,), {"directory": directory, "images": images})

    def build(_client: object, group: list) -> None:
        for tag in (tag for each in group for tag in each.flags()["--tag"]):
            images.build(tag, (Path(group[0].context) / "Dockerfile").read_text())

    async def open_stream(manager: object, node_id: str) -> ManagerEnd:
        session = manager.leader.dispatcher.session_of(node_id)
        if session is None:
            raise NotFound(f"node {node_id} has no session")
        return ManagerEnd(await session.streams.open(), node_id)

    replacements = {
        "tests.sim.swarm.world.Host": host_type,
        "tests.sim.swarm.api._Manager.open_stream": open_stream,
        "shoal.cli.stacks.build_images._build_unless_known": build,
        RESOLVE_IMAGES: for_each_image(images.resolve),
        "shoal.cli.stacks.project_files.uploads._upload": images.send,
        "shoal.cli.deployments.following.POLL_SECONDS": 1.0,
    }
    with contextlib.ExitStack() as patches:
        for target, replacement in replacements.items():
            patches.enter_context(mock.patch(target, replacement))
        yield images
