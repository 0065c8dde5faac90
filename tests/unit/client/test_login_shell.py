"""A program gets its words, and the caller its output, whatever lies between them."""

import re
import subprocess

import pytest

from shoal.client.login_shell import OUTPUT_MARK, PLAIN_SESSION, login_command, without_greeting

WORDS = ["", "-n", "two\nlines\n", "it's", "a\\\\b\\", "\\'", "!1", "%s", "$HOME `id`", '"', "\t7", "größe 鱼"]


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_words_and_input_arrive_unchanged(shell):
    line = login_command(["sh", "-c", 'printf "%s|" "$@"; cat; exit 7', "sh", *WORDS], is_marked=True)
    done = subprocess.run([shell, "-c", f"echo Welcome; {line}"], input=b"input", capture_output=True, check=False)
    assert b"".join(without_greeting(iter([done.stdout]))).decode().split("|") == [*WORDS, "input"]
    assert done.returncode == 7


def test_the_line_has_nothing_that_fish_or_csh_interpret_between_quotes():
    assert re.fullmatch(r"([a-z -]|'([^'!\n\\]|\\\d)*')*", login_command(WORDS))


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_only_the_first_mark_counts_however_the_output_is_split(size):
    output = f"rows {OUTPUT_MARK} more".encode()
    stream = b"\xff Welcome to shoal-" + OUTPUT_MARK.encode() + output
    chunks = list(without_greeting(stream[start : start + size] for start in range(0, len(stream), size)))
    assert b"".join(chunks) == output
    assert all(chunks), "an empty chunk would end an upload"


@pytest.mark.root
def test_a_configured_command_and_terminal_are_switched_off(tmp_path):
    """Marked root, because only that setup installs ssh."""
    (tmp_path / "config").write_text("RemoteCommand tmux attach\nRequestTTY force\n")
    settings = subprocess.check_output(["ssh", "-G", "-F", tmp_path / "config", *PLAIN_SESSION, "a.test", "id"])
    assert b"requesttty false" in settings
