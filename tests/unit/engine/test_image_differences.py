"""Which file a volume would hide."""

import pytest

from shoal.engine.files.differences import differing_file

SQLITE = "SQLite format 3\0"


def image(folder, *layers):
    """The layers are given topmost first. A text that begins with `->` is a link."""
    for number, files in enumerate(layers):
        (folder / str(number)).mkdir(parents=True)
        for name, text in files.items():
            path = folder / str(number) / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.symlink_to(text[2:]) if text.startswith("->") else path.write_text(text)
    return tuple(folder / str(number) for number in range(len(layers)))


@pytest.mark.parametrize(
    ("old", "new", "found"),
    [
        ([{"w/a": "1"}], [{"w/a": "1"}], ""),
        ([{"w/a": "1"}], [{"w/a": "2"}], "a"),
        ([{"w/a": "1"}], [{"w/a": "1", "w/js/b": "1"}], "js/b"),
        ([{"w/a": "1"}], [{}], "a"),
        ([{"w/a": "1", "b": "1"}], [{"w/a": "1", "b": "2"}], ""),
        ([{"w/a": "2"}], [{"w/a": "2"}, {"w/a": "1"}], ""),
        ([{"w/a": "->/etc/passwd"}], [{"w/a": "->/etc/passwd"}], ""),
        ([{"w": "->/etc"}], [{"w": "->/usr"}], ""),
        ([{"w/main/PG_VERSION": "15", "w/main/base/1": "1"}], [{"w/main/PG_VERSION": "15", "w/main/base/1": "2"}], ""),
        ([{"w/app.db": SQLITE + "1"}], [{"w/app.db": SQLITE + "2"}], ""),
    ],
)
def test_the_first_difference_below_the_mount_is_found(tmp_path, old, new, found):
    assert differing_file(image(tmp_path / "old", *old), image(tmp_path / "new", *new), "/w") == found
