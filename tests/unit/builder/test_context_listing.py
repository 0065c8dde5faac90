"""Which files of a context BuildKit must take anew."""

import os
import stat

from shoal.builder.context_expansion import expand
from shoal.core.build.file_sync import data_packet, entry_packet
from shoal.core.build.protobuf import Message
from tests.unit.builder.test_kept_contexts import Project


def test_a_file_gets_a_new_time_if_and_only_if_its_content_is_new(tmp_path):
    project = Project(tmp_path)
    (project.source / "link").symlink_to("z")

    def listed():
        (tmp_path / "delta").write_bytes(project.delta())
        (tmp_path / "whole").unlink(missing_ok=True)
        return {
            each.path: each for each in expand(project.folder, tmp_path / "delta", tmp_path / "whole").listing.files
        }

    before, edited = listed(), project.source / "z"
    status = edited.stat()
    for path in project.source.rglob("*"):
        os.utime(path, (5, 5), follow_symlinks=False)
    edited.write_bytes(b"7 bytes")
    os.utime(edited, ns=(status.st_atime_ns, status.st_mtime_ns))
    after = listed()
    assert [path for path in before if entry_packet(before[path]) != entry_packet(after[path])] == [b"z"]
    assert list(after)[-2:] == ["ü".encode(), ("ü/" + "n" * 200).encode()]
    assert (tmp_path / "whole").read_bytes()[after[b"z"].offset :][:7] == b"7 bytes"
    link = Message.parse(Message.parse(entry_packet(after[b"link"])).data(2))
    assert (link.text(1), link.number(2), link.text(7)) == ("link", 1 << 27 | stat.S_IMODE(0o777), "z")
    assert data_packet(300, b"x") == Message().having(1, 2).having(3, 300).having(4, b"x").encode()
