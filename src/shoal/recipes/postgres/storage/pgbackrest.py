"""pgBackRest's settings. The image gets the latest version, so they name the defaults that the recipe relies on."""

from __future__ import annotations

from shoal.recipes.postgres.programs import run
from shoal.recipes.postgres.storage.bucket import Bucket
from shoal.recipes.postgres.volume import RUN, write_file

CONFIGURATION, AUTHORITY = RUN / "pgbackrest.conf", RUN / "storage-authority.crt"
_OPTIONS = {
    "repo1-type": "s3",
    "repo1-cipher-type": "aes-256-cbc",
    "repo1-bundle": "y",
    "archive-async": "n",
    "archive-check": "y",
    "checksum-page": "y",
    "expire-auto": "n",
    "compress-type": "zst",
    "compress-level": "1",
    "io-timeout": "20",
    "log-level-file": "off",
    "log-level-console": "off",
    "log-level-stderr": "warn",
}
# Since 2.60, one damaged page fails a restore, even if there is no better backup. Earlier versions warn of this option.
_FAILS_ON_DAMAGE = "checksum-page-error"


def prepare_pgbackrest(bucket: Bucket) -> dict[str, str]:
    """Write its files, and return its variables. Raises Failure."""

    def write_location() -> None:
        write_file(CONFIGURATION, f"[global]\nrepo1-s3-endpoint={bucket.host}\nrepo1-s3-region={bucket.region}\n")

    # in a file, since a server may start before the bucket has told its region
    bucket.on_relocation = write_location
    write_location()
    write_file(AUTHORITY, bucket.authority)
    options = _OPTIONS | {
        "config": str(CONFIGURATION),
        "repo1-storage-port": str(bucket.port),
        "repo1-storage-ca-file": str(AUTHORITY) if bucket.authority else "",
        "repo1-s3-bucket": bucket.name,
        "repo1-s3-uri-style": "host" if bucket.is_named_in_host else "path",
        "repo1-s3-key": bucket.key_id,
        "repo1-s3-key-secret": bucket.key,
        "repo1-s3-token": bucket.token,
        "repo1-cipher-pass": bucket.password,
        "pg1-socket-path": str(RUN),
        _FAILS_ON_DAMAGE: "n" if _FAILS_ON_DAMAGE in run("pgbackrest", "help", "restore") else "",
    }
    return {f"PGBACKREST_{name.upper().replace('-', '_')}": value for name, value in options.items() if value}
