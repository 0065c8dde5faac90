"""How the documents become a site (`scripts/docs`): the pages of the repository and of docs/, each as GitHub shows it.

A link to a page leads to the page, one to another file of the repository to a copy of it. A link that leads nowhere
ends the build, and so does a page that neither docs/README.md nor docs/more.md lists.
"""

import posixpath
import re
from pathlib import Path
from typing import Any


def sections_of(index: str) -> dict[str, list[str]]:
    _, *sections = Path(__file__).with_name(index).read_text().split("\n## ")
    return {
        section.partition("\n")[0]: [
            posixpath.normpath(f"/docs/{page}") for page in re.findall(r"\((\S+)\.md\)", section)
        ]
        for section in sections
    }


# by the page below which they appear; the sidebar unfolds a page's own only while you are there
NAVIGATION = {
    "README": {"Start": ["/docs/README"], **sections_of("README.md")},
    "docs/more": sections_of("more.md"),
    "CHANGELOG": {"Releases": ["/changelog/*"]},
    "CONTRIBUTING": {"Tests": ["/tests/**", "/bench/*", "/packaging/*"]},
    "ARCHITECTURE": {"Decisions": ["/docs/internals/*", "/docs/adr/*"]},
}

project = "Shoal"
extensions = ["myst_parser"]
root_doc = "README"
include_patterns = ["*.md", "docs/**.md", "changelog/*.md", "tests/**.md", "bench/*.md", "packaging/*.md"]
# makes links to headings work as they do on GitHub
myst_heading_anchors = 3
highlight_language = "none"
smartquotes = False
html_theme = "alabaster"
html_title = "Shoal"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
html_theme_options = {
    "body_max_width": "none",
    "page_width": "84rem",
    "sidebar_width": "17rem",
    "show_powered_by": False,
}
html_sidebars = {"**": ["about.html", "searchfield.html", "navigation.html"]}
html_show_copyright = False
html_show_sourcelink = False
html_copy_source = False
html_use_index = False


def navigation(page: str) -> str:
    """Return the navigation as the builder reads it."""
    lines = []
    for caption, pages in NAVIGATION[page].items():
        lines += ["", "```{toctree}", ":hidden:", ":glob:", ":titlesonly:", f":caption: {caption}", "", *pages, "```"]
    return "\n".join(lines) + "\n"


def setup(application: Any) -> None:
    """Add the navigation to the front page: in README.md itself it would be read on GitHub, too."""

    def add_navigation(_: Any, page: str, text: list[str]) -> None:
        if page in NAVIGATION:
            text[0] += navigation(page)

    application.connect("source-read", add_navigation)
