"""`scripts/test --changed` chooses what a file can break, and leaves out what it can't."""

import subprocess

import pytest

from tests.suite.changes import REAL_TESTS, Dependencies, changed_files
from tests.suite.source_tree import REPOSITORY


@pytest.fixture(scope="module")
def dependencies():
    return Dependencies()


@pytest.mark.parametrize(
    ("path", "chosen", "spared"),
    [
        (
            "src/shoal/core/data/backups/imports.py",
            "unit/backups/test_imports system/backups/test_backups",
            "system/network",
        ),
        ("src/shoal/cli/fleet/rebooting.py", "unit/fleet/test_rebooting system/fleet/test_chores", "unit/raft"),
        ("src/shoal/cli/commands/service.py", "sim/decisions/test_placement", "system/engine"),
        ("src/shoal/network/routes/gone.py", "system/routes/test_routes system/network/test_mesh", "system/etcd"),
        ("src/shoal/recipes/postgres/push-wal.sh", "unit/recipes/test_postgres system/postgres/test_how_to", "confor"),
        ("src/shoal/model/objects.py", "system/etcd/test_faults conformance/test_shapes", "nothing"),
        ("tests/system/network/peer.py", "system/network/test_mesh system/cluster/test_swarm_network", "unit"),
        ("tests/conformance/conftest.py", "conformance/images/test_build", "unit"),
        ("tests/unit/test_units.py", "unit/test_units test_tidy", "system"),
        ("tests/suite/evidence.py", "system/test_lab unit/test_units", "nothing"),
        ("docs/how-to/rotate-a-secret.md", "system/test_docs test_tidy", "system/network"),
        ("examples/shop/compose.yaml", "system/services/test_shop", "unit/raft"),
        ("packaging/build_package.py", "system/test_package", "unit/raft"),
        ("requirements.lock", "system/test_lab unit/test_units", "nothing"),
    ],
)
def test_what_a_file_needs(dependencies, path, chosen, spared):
    needed = dependencies.needed_by([path])
    assert not {f"tests/{name}.py" for name in chosen.split()} - needed
    assert not [name for name in needed if name.startswith(f"tests/{spared}")]


def test_the_table_names_what_exists(dependencies):
    for folder, prefixes in REAL_TESTS.items():
        assert (REPOSITORY / "src/shoal" / folder).is_dir()
        for prefix in prefixes:
            assert any(name.startswith(f"tests/{prefix}") for name in dependencies.tests), prefix


def test_committed_renamed_and_new_files_count(tmp_path):
    script = """git init -qb main; git config user.name t; git config user.email t@localhost
        echo 1 >old; touch same edited; git add .; git commit -qm 1
        git switch -qc topic; git mv old moved; git commit -qm 2; echo 2 >edited; touch 'a new one'"""
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    assert changed_files("", tmp_path) == {"old", "moved", "edited", "a new one"}
    assert changed_files("HEAD", tmp_path) == {"edited", "a new one"}
    with pytest.raises(SystemExit, match="git doesn't know nonsense"):
        changed_files("nonsense", tmp_path)
