"""The program `shoald`, which pip also installs on systems where `main` can't be imported."""

import sys


def main() -> None:
    if sys.platform != "linux":
        sys.exit("shoald needs Linux: shoal fleet up installs it on hosts, and Lima or WSL can run a lab")
    from shoal.daemon.main import main as run

    run()
