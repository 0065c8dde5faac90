import pytest

from shoal.cli.commands.service_change import _read_env_files
from shoal.compose.loading.env_files import parse_env_file, parse_raw_env_file
from shoal.core.routes.logins import check_visible
from shoal.errors import InvalidArgument


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_variables_are_read_as_an_editor_shows_them(tmp_path, end, encoding):
    text = f"# note{end}A=1\u20282{end}B=3{end}"
    assert parse_env_file(text, ".env", {}) == parse_raw_env_file(text, {}) == {"A": "1\u20282", "B": "3"}
    (tmp_path / "env").write_bytes(text.encode(encoding))
    assert _read_env_files([str(tmp_path / "env")]) == ["A=1\u20282", "B=3"]


@pytest.mark.parametrize("line", ["bo:pw ", "bo: pw", " bo:pw", "bo:p\xa0w", "bo:pw\t", "bo:\u200bpw"])
def test_a_login_with_an_invisible_character_is_refused_by_line(line):
    good = "\ufeff# team \r\nann:a long phrasé\r\n \n"
    check_visible(good.encode())
    with pytest.raises(InvalidArgument, match="line 4"):
        check_visible((good + line).encode())
