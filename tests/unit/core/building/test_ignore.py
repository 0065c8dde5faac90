"""The patterns of a `.dockerignore`."""

from __future__ import annotations

import pytest

from shoal.core.build.ignore import IgnoreRules, is_ignored, read_patterns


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
        ("**.txt", "sub/a.txt", True),
        ("a**c", "abc", False),
        ("[", "[", True),
        ("*.txt", "Dockerfile", False),
    ],
)
def test_which_files_are_ignored(text: str, path: str, ignored: bool) -> None:
    assert is_ignored(path, read_patterns(text)) is ignored


@pytest.mark.parametrize(
    ("exception", "may_apply"), [("!a/b", True), ("!**/b", True), ("!*/b", True), ("!*.js", False), ("!ab/c", False)]
)
def test_an_excluded_directory_is_only_entered_for_an_exception(exception: str, may_apply: bool) -> None:
    assert IgnoreRules(("a", exception)).may_include_below("a") is may_apply


def test_comments_and_empty_lines_are_no_patterns():
    assert read_patterns("# a\n\n b\n") == ("b",)


def test_only_an_exception_makes_an_ignored_folder_worth_entering():
    assert [IgnoreRules([each]).may_include_below("a") for each in ("!a/b", "za/b", "!b/a")] == [True, False, False]
