"""Where imported data goes, which archives are refused, and which volumes go with a stack."""

import gzip
import io
import os
import tarfile

import pytest

from shoal.cli.volumes.compression import compressed
from shoal.cli.volumes.sources import open_source
from shoal.core.data.backups.imports import new_import
from shoal.core.data.volumes.moves.outcome import MAX_EARLY_FAILURES, restart_error
from shoal.core.data.volumes.moves.requests import plan_new_move
from shoal.core.data.volumes.stack_removal import stack_volumes
from shoal.engine.images.layers.compression import compression_of
from shoal.engine.volumes.transfer.archives import unpack_volume
from shoal.errors import Conflict, InvalidArgument, ShoalError
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.backups import COVERAGES, Coverage, Protection
from shoal.model.base import replace
from shoal.model.containers.spec import Driver, VolumeOptions
from shoal.model.containers.volume import Volume
from shoal.model.deployments import STACK_FOLDERS, StackFolders
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of

OF_SHOP = {NAMESPACE_LABEL: "shop"}


def begin(swarm, *volumes, node=""):
    move = new_import(swarm.view, swarm.new_id(), volumes, swarm.view.node(node), swarm.now_ns)
    swarm.apply(*plan_new_move(swarm.view, move))
    return move


def test_data_goes_to_its_service_and_not_to_a_stray_copy():
    swarm = DataSwarm(spec_of("db", "data", "/srv/logs", labels={"home": "n2"}))
    swarm.list_volumes("n1", add=["data"])
    move = begin(swarm, "data", "/srv/logs")
    assert (move.source_id, move.target_id, move.slots) == ("n2", "n2", (("db", 1),))
    with pytest.raises(Conflict, match="being imported"):
        begin(swarm, "data", node="n2")


def test_a_service_follows_an_import_to_another_node():
    swarm = DataSwarm(spec_of())
    move = begin(swarm, "data", node="n3")
    swarm.stop(move)
    swarm.complete(move)
    assert swarm.places() == ["n3"]


def test_what_is_imported_before_its_deployment_stays_together():
    swarm = DataSwarm()
    swarm.complete(begin(swarm, "/srv/uploads", node="n3"))
    swarm.complete(begin(swarm, "data"))
    assert begin(swarm, "/srv/uploads").source_id == "n3"
    swarm.create(spec_of())
    swarm.settle()
    assert swarm.places() == ["n3"]


@pytest.mark.parametrize(
    ("volumes", "node", "reason"),
    [
        (("shop_data", "shop_data"), "", "once"),
        (("data",), "", "did you mean shop_data"),
        (("/home/bob/logs",), "", "did you mean /home/ann/logs"),
        (("/home/ann/logs/today",), "", "did you mean /home/ann/logs"),
        (("/etc",), "n1", "belongs to the system"),
        (("remote",), "", "other storage"),
        (("shop_data",), "n3", "/home/ann/logs belongs with it"),
        (("shop_data", "jobs"), "", "one by one"),
        (("member-1",), "", "through the primary"),
    ],
)
def test_an_import_that_would_not_reach_its_service_is_refused(volumes, node, reason):
    remote = replace(mount("remote"), volume_options=VolumeOptions(driver_config=Driver(options={"type": "nfs"})))
    swarm = DataSwarm(
        spec_of("db", "shop_data", "/home/ann/logs"),
        spec_of("queue", "jobs", remote),
        spec_of("etcd", "member-{{.Task.Slot}}", replicas=3, labels={"quorum": "true"}),
    )
    swarm.apply(STACK_FOLDERS.put(swarm.view, "shop", StackFolders(paths={"logs": "/home/ann/logs"})))
    with pytest.raises(ShoalError, match=reason):
        begin(swarm, *volumes, node=node)


def archive(name="a"):
    member = tarfile.TarInfo(name)
    member.size, member.uid, member.gid = 512, os.getuid(), os.getgid()
    return member.tobuf() + b"x" * 512 + bytes(1024)


def unpack(data, directory, replaced=None):
    return unpack_volume(io.BufferedReader(io.BytesIO(data)), directory, replaced, lambda _: None)


@pytest.mark.parametrize(
    "data",
    [
        *(archive()[:size] for size in (0, 100, 512, 700, 1024, 1100)),
        gzip.compress(archive())[:-4],
        archive() * 2,
        bytes(10240),
        b"select 1;" * 99,
        archive("../a"),
    ],
    ids=len,
)
def test_an_archive_that_is_cut_empty_or_none_is_refused(tmp_path, data):
    with pytest.raises(InvalidArgument):
        unpack(data, tmp_path / "new")


def test_without_an_entry_of_its_own_a_directory_keeps_its_mode(tmp_path):
    tmp_path.chmod(0o750)
    unpack(archive(), tmp_path / "new", tmp_path)
    assert (tmp_path / "new").stat().st_mode & 0o777 == 0o750


def test_a_directory_that_is_still_written_to_gives_no_complete_archive(tmp_path):
    (tmp_path / "rows").write_text("1")
    chunks = open_source(str(tmp_path)).chunks
    assert b"1" in chunks
    (tmp_path / "rows").write_text("12")
    with pytest.raises(ShoalError, match="changed while it was read"):
        list(chunks)


def test_only_what_a_stack_has_for_itself_goes_with_it():
    own = [replace(mount(name), volume_options=VolumeOptions(labels=OF_SHOP)) for name in ("shop_data", "common")]
    swarm = DataSwarm(
        replace(spec_of("shop_db", *own, "foreign", "adopted", "/srv/a"), labels=OF_SHOP), spec_of("x", "common")
    )
    labelled = [Volume(name=name, labels=OF_SHOP) for name in ("shop_data", "shop_old", "common", "adopted")]
    found = {"n1": [*labelled, Volume(name="foreign"), Volume(name="shop_eu_data")]}
    volumes = list(stack_volumes(swarm.view, "shop", found))
    assert [each.name for each in volumes if not each.kept_because] == ["shop_data", "shop_old"]
    assert [each.name for each in volumes if each.kept_because] == ["common", "adopted", "foreign", "/srv/a"]
    with pytest.raises(Conflict, match="doesn't answer"):
        list(stack_volumes(swarm.view, "shop", {}))
    coverage = Coverage(service_name="shop_db", current=Protection.NONE, best=Protection.SCHEDULED, is_volume=True)
    swarm.apply(COVERAGES.put(swarm.view, "shop_old", coverage))
    with pytest.raises(Conflict, match="shop_old was set up for backups"):
        list(stack_volumes(swarm.view, "shop", found))


def test_an_application_may_fail_a_few_times_until_its_imported_database_is_back():
    swarm = DataSwarm(spec_of(), spec_of("app", "uploads", labels={"depends-on": "db", "home": "n1"}))
    move = begin(swarm, "data", "uploads")
    swarm.stop(move)
    swarm.complete(move)
    errors = []
    for _ in range(MAX_EARLY_FAILURES + 1):
        swarm.finish(swarm.running("s-app")[0])
        swarm.pass_seconds(1)
        errors.append(bool(restart_error(swarm.view, swarm.current(move))))
        swarm.pass_seconds(5)
    assert errors == [False] * MAX_EARLY_FAILURES + [True]


def test_an_import_does_not_replace_a_volume_of_that_name_which_another_service_uses():
    swarm = DataSwarm(spec_of("agent", replicas=None))
    # the node hasn't listed its volume yet, and global services have no slots that would expect it there
    for node in ("n2", "n3"):
        swarm.change_node(node, volumes=())
    with pytest.raises(Conflict, match="service agent uses another one of that name on node n2"):
        begin(swarm, "data", node="n2")


def test_an_archive_whose_files_lie_too_deep_is_noticed(tmp_path):
    deep, top = archive("uploads/logo"), tarfile.TarInfo(".")
    top.type, top.mode, top.uid, top.gid = tarfile.DIRTYPE, 0o755, os.getuid(), os.getgid()
    flat, nested = tmp_path / "flat", tmp_path / "nested"
    assert not unpack(archive("logo"), flat)
    assert "'uploads'" in unpack(deep, nested)
    assert not unpack(deep, tmp_path / "same", nested)
    assert not unpack(top.tobuf() + deep, tmp_path / "meant")
    assert "'uploads'" in unpack(top.tobuf() + deep, tmp_path / "changed", flat)
    with pytest.raises(InvalidArgument, match="tar -C"):
        unpack(deep, tmp_path / "hidden", flat)


@pytest.mark.parametrize(
    ("name", "kind"),
    [("a.tar", ""), ("a.tar.gz", "gzip"), ("A.TGZ", "gzip"), ("a.xz", "xz"), ("a.bz2", "bzip2"), ("a.zst", "zstd")],
)
def test_an_export_is_compressed_as_its_name_says(tmp_path, name, kind):
    (tmp_path / name).write_bytes(data := b"".join(compressed(iter([archive()[:700], archive()[700:]]), name)))
    unpack(data, tmp_path / "new")
    assert (compression_of(tmp_path / name), (tmp_path / "new" / "a").read_bytes()) == (kind, b"x" * 512)
