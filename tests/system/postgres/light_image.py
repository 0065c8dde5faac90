"""The recipe's program on this machine's own release of Debian. It is made in seconds, and can only be one member."""

from __future__ import annotations

import shlex

from tests.system.debian_images import root_filesystem
from tests.system.postgres.image import BUILT, RECIPE

_SETTINGS = (
    "ENV PYTHONPATH=/opt/recipe PGHOST=/run/postgresql PATH=/run/postgresql/bin:/usr/bin",
    'ENTRYPOINT ["python3", "-m", "shoal.recipes.postgres"]',
)


def import_light_image(site) -> int:
    """Give the first node the image `BUILT`, and return its version of PostgreSQL."""
    root = root_filesystem()
    version = site.do(f"tar tf {root} | sed -n 's#.*postgresql/\\([0-9]*\\)/bin/initdb#\\1#p'")
    site.do(f"""mkdir light; cd light; mkdir -p opt/recipe/shoal/recipes usr/bin usr/lib/locale usr/lib/postgresql
        cp -r {RECIPE} opt/recipe/shoal/recipes; cp "$(command -v busybox)" usr/bin; date '+built: %s' >opt/recipe/built
        ln -s C.utf8 usr/lib/locale/en_US.utf8; [ {version} = 17 ] || ln -s {version} usr/lib/postgresql/17
        cp {root} root.tar; tar rf root.tar ./opt ./usr
        docker import {shlex.join(f"--change={each}" for each in _SETTINGS)} root.tar {BUILT}; rm root.tar""")
    return int(version)
