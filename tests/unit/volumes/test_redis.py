"""How a backup finds the address and the password of a Redis."""

import pytest

from shoal.core.databases.redis import address_options, given_passwords, password_files, password_in


@pytest.mark.parametrize(
    ("title", "options"),
    [
        ("redis-server *:6380 ", "-p 6380"),
        ("valkey-server 0.0.0.0:6379 [cluster]", "-p 6379"),
        ("/usr/bin/redis-server 127.0.0.2:1", "-h 127.0.0.2 -p 1"),
        ("redis-server unixsocket:/run/redis.sock", "-s /run/redis.sock"),
        ("redis-server", ""),
    ],
)
def test_the_address(title, options):
    assert address_options(title) == options.split()


@pytest.mark.parametrize(
    ("arguments", "environment"),
    [
        (("redis-server", "--requirepass", "a b"), ("DB_PASSWORD=other",)),
        (("sh", "-c", 'redis-server --requirepass "${WORD}"'), ("WORD=a b", "TEXT=it's")),
        (("start",), ("REDIS_ARGS=--requirepass 'a b'",)),
        (("start",), ("VALKEY_PASSWORD=a b",)),
    ],
)
def test_a_password_in_the_command_or_a_variable(arguments, environment):
    assert list(given_passwords(arguments, environment)) == ["a b"]


def test_a_password_in_a_file():
    arguments = ("sh", "-c", 'redis-server /etc/redis.conf --requirepass "$(cat /run/secrets/word)"')
    environment = ("REDIS_PASSWORD_FILE=/run/secrets/own", "DB_PASSWORD_FILE=/run/secrets/other")
    assert password_files(arguments, environment) == ["/etc/redis.conf", "/run/secrets/word", "/run/secrets/own"]
    assert password_in("/etc/redis.conf", "# requirepass no\n# it's\nrequirepass 'a b'\n") == "a b"
    assert password_in("/etc/redis.conf", "port 1\n") == ""
    assert password_in("/run/secrets/word", "a b\n") == "a b"
