"""Instructions end where BuildKit ends them, or a build's base would be missed."""

import pytest

from shoal.core.build.inputs import named_images


@pytest.mark.parametrize(
    "between",
    [
        "RUN make -j`nproc`",
        "RUN echo C:\\\\",
        "RUN a \\\n# FROM comment\n\n  FROM continued",
        "RUN a \\ \r\n  FROM continued\r",
        "RUN echo \x0cFROM feed \u2028FROM separator",
        "# escape=`\nRUN echo `late`",
        "RUN psql <<EOF\nSELECT *\nFROM users\nend \\\nEOF",
        "RUN psql << 'the end'\r\nFROM users\r\nthe end\r",
        'COPY <<-"A" <<B /files/\n\tFROM users\n\tA\nFROM orders\n\tB\nFROM items\nB',
        "ONBUILD RUN 3<<EOF cat\nFROM users\nEOF",
        "RUN echo $((1 << 2)) <<<word",
    ],
)
def test_only_instructions_name_images(between):
    assert named_images(f"FROM first\n{between}\nFROM sec\\\nond\n", {}) == ["first", "second"]


@pytest.mark.parametrize("line", ['RUN echo "a <<USER"', "ENV A <<USER", 'RUN ["a", "<<USER"]', "RUN a<<USER"])
def test_what_only_looks_like_a_here_document_hides_nothing(line):
    assert named_images(f"FROM first\n{line}\nFROM second\nUSER\n", {}) == ["first", "second"]


def test_the_directive_chooses_the_character():
    dockerfile = (
        "# syntax=docker/dockerfile:1\r\n# Escape = `\r\nFROM first\nRUN a `\nFROM b\nWORKDIR C:\\\nFROM second"
    )
    assert named_images(dockerfile, {}) == ["first", "second"]
