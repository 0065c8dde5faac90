"""The password that a user wrote down opens the backups, however the file was written."""

from __future__ import annotations

import subprocess

import pytest

from shoal.cli.commands.swarm import _read_backup
from shoal.core.data.backups.repository import parse_repository, password_warning
from shoal.daemon.swarm.backup import BackupHead, open_as_written_down, seal
from shoal.errors import Unauthenticated
from shoal.model.backups import Repository


def with_line(line: str) -> Repository:
    return parse_repository(f"RESTIC_REPOSITORY=/backups\n{line}\n".encode(), "secret s")


@pytest.mark.parametrize(
    ("written", "password"),
    [
        ("a phrase", "a phrase"),
        (" a phrase \t", "a phrase"),
        ('"a phrase"', "a phrase"),
        ("'a phrase'  # it's in the safe", "a phrase"),
        ("' $pace #1 '", " $pace #1 "),
        ('''"it's"''', "it's"),
        ("it's#$ecret=", "it's#$ecret="),
    ],
)
def test_quotes_spaces_and_comments_are_no_part_of_a_password(written: str, password: str) -> None:
    repository = with_line(f"export  RESTIC_PASSWORD ={written}")
    assert (repository.password, repository.ambiguity) == (password, "")
    assert written in repository.passwords, "an earlier release has made repositories with that"
    assert bool(password_warning(repository, written)) == (written != password)


@pytest.mark.parametrize(
    "written", ["hunter2 #1", "hunter2\xa01", '"hunter2', "'hunter2'x", '"$hunter2"', "\u201chunter2\u201d"]
)
def test_an_ambiguous_password_is_named_by_its_line_but_still_tried(written: str) -> None:
    repository = with_line(f"RESTIC_PASSWORD={written}")
    assert repository.ambiguity.startswith("secret s, line 2: the password is ambiguous")
    assert "hunter2" not in repository.ambiguity
    assert written in repository.passwords


def test_a_clean_copy_of_the_password_opens_what_was_made_with_quotes_or_a_space() -> None:
    assert set(with_line("RESTIC_PASSWORD=p").passwords) == {"p", '"p"', "'p'", "p "}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_files_of_any_editor(encoding: str, newline: str) -> None:
    text = newline.join(["RESTIC_REPOSITORY=/my backups # the NAS", "# a note", "", "RESTIC_PASSWORD=Grüße", ""])
    repository = parse_repository(text.encode(encoding), "file")
    assert (repository.address, repository.password) == ("/my backups", "Grüße")


@pytest.mark.parametrize(("saved", "given"), [("\ufeffphrase", "phrase"), ("phrase", '\ufeff"phrase" ')])
def test_the_passphrase_of_a_backup_file(saved: str, given: str) -> None:
    head = BackupHead(
        cluster_id="c", node_id="n", index=1, term=1, listen_address="", advertise_address="", made_at_ns=0
    )
    assert open_as_written_down(given, b"".join(seal(saved, head, iter([b"state"])))).state == (b"state",)


@pytest.mark.parametrize(
    ("passphrase", "saved_as", "read_as"),
    [
        ("Grüße", "utf-8", "cp1252"),
        ("Grüße", "utf-8-sig", "cp1251"),
        ("plain", "utf-16", "cp1252"),
        ("plain", "utf-16-le", "cp1252"),
        ("口令", "utf-8", "cp936"),
    ],
)
def test_a_misread_passphrase_opens_its_backup_as_the_error_says(tmp_path, passphrase, saved_as, read_as) -> None:
    file, backup = tmp_path / "passphrase.txt", tmp_path / "swarm.backup"
    file.write_bytes(f"{passphrase}\r\n".encode(saved_as))
    head = BackupHead(
        cluster_id="c", node_id="n", index=1, term=1, listen_address="", advertise_address="", made_at_ns=0
    )
    backup.write_bytes(b"".join(seal(file.read_text(read_as).splitlines()[0], head, iter([b"state"]))))
    with pytest.raises(Unauthenticated) as refusal:
        open_as_written_down(passphrase, backup.read_bytes())
    remedy = refusal.value.message.split("`")[1].replace("CP1252", read_as.upper())
    subprocess.run(remedy, shell=True, cwd=tmp_path, check=True)
    given = _read_backup(str(backup), False, {"snapshot": "", "passphrase_file": str(tmp_path / "misread.txt")})
    assert open_as_written_down(*given).state == (b"state",)
