"""The patterns of a `.dockerignore`."""

from __future__ import annotations

import pytest

from shoal.core.build.ignore import is_ignored, read_patterns


@pytest.mark.parametrize(
    ("text", "path", "ignored"),
    [
        ("Dockerfile", "Dockerfile", True),
        ("/Dockerfile", "Dockerfile", True),
        ("./Dockerfile", "Dockerfile", True),
        ("Dockerfile", "sub/Dockerfile", False),
        ("**/Dockerfile", "sub/Dockerfile", True),
        ("**/Dockerfile", "Dockerfile", True),
        ("sub", "sub/deep/Dockerfile", True),
        ("sub/*", "sub/deep/Dockerfile", True),
        ("*", ".dockerignore", True),
        ("*\n!Dockerfile", "Dockerfile", False),
        ("!Dockerfile\n*", "Dockerfile", True),
        ("# Dockerfile", "Dockerfile", False),
        ("\ufeffDockerfile", "Dockerfile", True),
        ("D?ckerfile", "Dockerfile", True),
        ("[A-D]ockerfile", "Dockerfile", True),
        ("Docker.ile", "Dockerfile", False),
        ("[", "[", True),
        ("*.txt", "Dockerfile", False),
    ],
)
def test_which_files_are_ignored(text: str, path: str, ignored: bool) -> None:
    assert is_ignored(path, read_patterns(text)) is ignored
