"""How the documents become a site (`scripts/docs`): the pages of the repository and of docs/, each as GitHub shows it.

A link to a page leads to the page, one to another file of the repository to a copy of it. A link that leads nowhere
ends the build, and so does a page that is not in NAVIGATION.
"""

from typing import Any

from pygments.lexers.special import TextLexer
from sphinx.highlighting import lexers

NAVIGATION = {
    "Learn": ("docs/tutorial/swarm", "docs/tutorial/swarm.zh", "docs/tutorial/lab"),
    "Do": (
        "docs/how-to/fleet",
        "docs/how-to/install",
        "docs/how-to/build",
        "docs/how-to/deploy-a-stack",
        "docs/how-to/tools",
        "docs/how-to/gpus",
        "docs/how-to/plugins",
        "docs/how-to/dashboard",
        "docs/how-to/https",
        "docs/how-to/run-a-database",
        "docs/how-to/survive-a-host",
        "docs/how-to/floating-address",
        "docs/how-to/rotate-a-secret",
        "docs/how-to/canary",
        "docs/how-to/follow-a-tag",
        "docs/how-to/scale-by-load",
        "docs/how-to/get-notified",
        "docs/how-to/move-a-volume",
        "docs/how-to/back-up-volumes",
        "docs/how-to/back-up-and-restore",
        "docs/how-to/recover-from-nothing",
        "docs/how-to/recover-from-lost-quorum",
        "docs/how-to/autolock",
        "docs/how-to/remote-access",
        "docs/how-to/etcd",
        "docs/how-to/free-disk-space",
        "docs/how-to/troubleshoot",
        "docs/how-to/move-from-docker-swarm",
        "docs/how-to/firewall",
    ),
    "Understand": (
        "docs/explanation/raft",
        "docs/explanation/tasks-and-slots",
        "docs/explanation/releases",
        "docs/explanation/networks",
        "docs/explanation/scaling",
    ),
    "Look up": (
        "docs/reference/features",
        "docs/reference/commands",
        "docs/reference/settings",
        "docs/reference/findings",
        "docs/reference/metrics",
        "docs/reference/api",
        "docs/reference/registries",
        "docs/reference/log-drivers",
        "docs/reference/extensions",
        "docs/reference/routes",
        "docs/reference/limits",
        "docs/reference/lab",
        "docs/reference/differences",
        "docs/reference/docker-suites",
        "docs/reference/programs",
        "docs/reference/task-states",
        "docs/reference/measurements",
        "docs/reference/stability",
        "docs/reference/glossary",
        "CHANGELOG",
        "SECURITY",
    ),
    "Work on it": ("ARCHITECTURE", "CONTRIBUTING", "docs/adr/*"),
}

project = "Shoal"
extensions = ["myst_parser"]
root_doc = "README"
include_patterns = ["*.md", "docs/**.md"]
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
    "page_width": "76rem",
    "sidebar_width": "17rem",
    "show_powered_by": False,
}
html_sidebars = {"**": ["about.html", "searchfield.html", "navigation.html"]}
html_show_copyright = False
html_show_sourcelink = False
html_copy_source = False
html_use_index = False

# GitHub draws these diagrams; this site shows their source, since the page has the same facts in tables
lexers["mermaid"] = TextLexer()


def navigation() -> str:
    """Return the navigation as the builder reads it."""
    lines = []
    for caption, pages in NAVIGATION.items():
        lines += ["", "```{toctree}", ":hidden:", ":glob:", ":titlesonly:", f":caption: {caption}", "", *pages, "```"]
    return "\n".join(lines) + "\n"


def setup(application: Any) -> None:
    """Add the navigation to the front page: in README.md itself it would be read on GitHub, too."""

    def add_navigation(_: Any, page: str, text: list[str]) -> None:
        if page == root_doc:
            text[0] += navigation()

    application.connect("source-read", add_navigation)
