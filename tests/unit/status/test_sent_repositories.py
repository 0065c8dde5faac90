"""Which stored mounts count as a repository."""

from types import SimpleNamespace

import msgspec
import pytest

from shoal.cli.stacks.project_files.scanning import Form, Scan
from shoal.core.project_files import findings
from shoal.core.project_files.signatures import digest_of
from shoal.language.file_archive import ARCHIVE_UID, Entry, pack
from shoal.model.containers.project_files import LABEL_PREFIX, SentFiles
from shoal.model.containers.spec import ContainerSpec, ReferenceFileTarget, SecretReference
from shoal.model.objects import Secret, Service
from shoal.model.specs import SecretSpec, ServiceSpec, TaskSpec


def is_found(container, secret=None):
    view = SimpleNamespace(tasks_of_service=lambda _: (), by_name=lambda *_: secret)
    service = Service(id="web", spec=ServiceSpec(name="web", task_template=TaskSpec(container_spec=container)))
    return any(findings.repository_findings(view, service))


def archive(path, content=b""):
    return pack([Entry("", 0o755, None), Entry(path, 0o644, content)])[0]


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (archive(".git"), True),
        (archive(".gitignore"), False),
        (archive("config", b"[core]\n\trepositoryformatversion = 0\n\tbare = true\n"), False),
        (b"damaged", False),
        (None, False),
    ],
)
def test_an_archive_is_judged_by_its_content(monkeypatch, data, expected):
    monkeypatch.setattr(findings, "MAX_REMEMBERED_ARCHIVES", 1)
    reference = SecretReference(secret_name="files", file=ReferenceFileTarget(name="/www", uid=ARCHIVE_UID))
    secret = data and Secret(id="files", spec=SecretSpec(data=data))
    assert is_found(ContainerSpec(secrets=(reference,)), secret) == expected
    assert len(findings._PATHS_BY_ARCHIVE) <= 1 or data is None


@pytest.mark.parametrize("name", [".git", ".git/config"])
@pytest.mark.parametrize("is_sent", [False, True])
def test_a_large_or_writable_mount_of_the_repository_counts_unless_it_is_empty(tmp_path, name, is_sent):
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git/config").write_text("token")
    scan = Scan(tmp_path / name, tmp_path, Form.WRITABLE, [""] if is_sent else [])
    scan.read()
    label = msgspec.json.encode(SentFiles(name=name, content=digest_of(scan.files))).decode()
    assert is_found(ContainerSpec(labels={f"{LABEL_PREFIX}/www": label})) == is_sent


def test_an_ordinary_secret_is_not_looked_into():
    reference = SecretReference(secret_name="files", file=ReferenceFileTarget(name="/www", uid="0"))
    assert not is_found(ContainerSpec(secrets=(reference,)), Secret(id="own", spec=SecretSpec(data=archive(".git"))))
