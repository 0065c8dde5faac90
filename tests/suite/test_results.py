"""A run with `--results` continues an earlier one of the same source tree, and gives no test a second try."""

import subprocess

import pytest

TESTS = """
import os, pytest

@pytest.fixture
def lab():
    yield
    assert not os.environ["FAULT"]

@pytest.mark.parametrize("name", ["a b"])
def test_good(name): ...
def test_call(): assert not os.environ["FAULT"]
def test_teardown(lab): ...
def test_skip(): os.environ["FAULT"] and pytest.skip("no etcd")
"""


@pytest.fixture(autouse=True)
def checkout(tmp_path):
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    (tmp_path / ".gitignore").write_text("__pycache__\n.pytest_cache\n")


@pytest.mark.parametrize("flags", [(), ("-p", "xdist", "-n", "1")])
def test_results_count_until_a_file_changes(tmp_path, run_pytest, flags):
    def run(fault=""):
        return run_pytest("results", "--results=parts", *flags, FAULT=fault)

    (tmp_path / "test_some.py").write_text(TESTS)
    assert "1 failed, 2 passed, 1 skipped, 1 error" in run("yes")
    again = run()
    assert all(text in again for text in (" 1 passed", " 2 errors", "has already failed", "exit code 1"))
    (tmp_path / "uncommitted").touch()
    assert " 4 passed" in run()
    last = run()
    assert all(text in last for text in ("4 tests have passed in earlier parts", "exit code 0"))
    assert " 4 passed" not in last


def test_nothing_counts_that_has_passed_while_files_changed(tmp_path, run_pytest):
    (tmp_path / "test_some.py").write_text("def test_it(): open('edited', 'w').close()")
    for _ in range(2):
        assert " 1 passed" in run_pytest("results", "--results=parts")
        (tmp_path / "edited").unlink()


def test_an_edited_page_voids_only_the_tests_that_read_pages(tmp_path, run_pytest):
    folder = tmp_path / "tests" / "unit"
    folder.mkdir(parents=True)
    (folder / "manual.py").write_text("PAGE = 'README.md'")
    (folder / "test_direct.py").write_text("def test_it(): open('README.md').close()")
    (folder / "test_indirect.py").write_text("def test_it(): ...\ndef page():\n    from tests.unit import manual")
    (folder / "test_other.py").write_text("def test_it(): ...  # see README.md")
    (tmp_path / "README.md").write_text("first")
    assert " 3 passed" in run_pytest("results", "--results=parts")
    (tmp_path / "README.md").write_text("second")
    assert " 2 passed, 1 deselected" in run_pytest("results", "--results=parts")
