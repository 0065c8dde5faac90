"""`shoal login` and `logout`. They share docker's file and credential helpers, so one login serves both commands."""

from __future__ import annotations

import base64
import json
import sys
from http import HTTPStatus
from pathlib import Path

import click

from shoal.cli.grammar import command, flag
from shoal.cli.registry_logins import Logins, call_helper, key_of, read_config
from shoal.cli.session import connect
from shoal.client.connection import DaemonUnreachable, RemoteError
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.files import write_atomically
from shoal.lib.json_types import Json
from shoal.lib.user_files import read_limited
from shoal.lib.user_text import decode_text


@command("login", "[OPTIONS] [SERVER]", "Log in to a registry (default: Docker Hub)")
@flag("--password", "string", "Password or access token", short="-p")
@flag("--password-stdin", text="Read the password from standard input")
@flag("--username", "string", "User name", short="-u")
@click.argument("server", metavar="SERVER", default="")
def login(server: str, username: str | None, password: str | None, password_stdin: bool | None) -> None:
    """Check a login, and save it."""
    place, config = read_config()
    logins, key = Logins(config, call_helper, str(place)), key_of(server)
    helper, earlier_keys = logins.helper_for(key), logins.keys_for(key)
    username, password = _ask_for_login(username, password, reads_input=bool(password_stdin))
    is_checked = _check_login(key, username, password)
    entry = {}
    if helper:
        call_helper(helper, json.dumps({"ServerURL": key, "Username": username, "Secret": password}), "store")
    else:
        entry["auth"] = base64.b64encode(f"{username}:{password}".encode()).decode()
    _write_config(place, config, earlier_keys, {key: entry})
    if not helper:
        click.echo(f"warning: the password is saved unencrypted in {place}; `credsStore` there avoids that", err=True)
    click.echo("Login Succeeded" if is_checked else "Login saved")


@command("logout", "[SERVER]", "Forget the login of a registry (default: Docker Hub)")
@click.argument("server", metavar="SERVER", default="")
def logout(server: str) -> None:
    """Remove a login from this machine. Services keep the copy that they have got."""
    place, config = read_config()
    logins, key = Logins(config, call_helper, str(place)), key_of(server)
    helper, saved_keys = logins.helper_for(key), logins.keys_for(key)
    if not helper and not saved_keys:
        click.echo(f"Not logged in to {key}")
        return
    if helper:
        call_helper(helper, key, "erase")
    _write_config(place, config, saved_keys, {})
    click.echo(f"Removing login credentials for {key}")


def _ask_for_login(username: str | None, password: str | None, *, reads_input: bool) -> tuple[str, str]:
    if reads_input and (password is not None or not username):
        raise InvalidArgument("--password-stdin needs --username, and excludes --password")
    if reads_input:
        text = decode_text(read_limited(sys.stdin.buffer, "--password-stdin"), "--password-stdin")
        password = text.removesuffix("\n").removesuffix("\r")
    elif password is not None:
        click.echo("warning: other users can read --password in the list of processes; use --password-stdin", err=True)
    if (not username or password is None) and not sys.stdin.isatty():
        raise InvalidArgument("there is no terminal to ask: give --username and --password-stdin")
    name: str = username or click.prompt("Username", err=True).strip()
    secret: str = click.prompt("Password", hide_input=True, err=True) if password is None else password
    if not name or ":" in name:
        raise InvalidArgument("--username: give the name of a registry user, which has no colon")
    if not secret:
        raise InvalidArgument("the password is empty: give the user's password or an access token")
    return name, secret


def _check_login(key: str, username: str, password: str) -> bool:
    """Have the daemon try a login, since it is the one that will pull. Return False if it can't be asked."""
    try:
        connect().post("/auth", {"username": username, "password": password, "serveraddress": key})
    except (DaemonUnreachable, RemoteError) as error:
        # a token that only views may not ask
        if isinstance(error, RemoteError) and error.http_status != HTTPStatus.FORBIDDEN:
            raise
        click.echo(f"warning: the login wasn't checked: {error.message}", err=True)
        return False
    return True


def _write_config(place: Path, config: Json, removed_keys: list[str], added: Json) -> None:
    kept = {name: entry for name, entry in (config.get("auths") or {}).items() if name not in removed_keys}
    text = json.dumps({**config, "auths": kept | added}, indent="\t")
    try:
        place.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        # the file may be a link into somebody's dotfiles
        write_atomically(place.resolve(), f"{text}\n".encode())
    except OSError as error:
        raise ShoalError(f"cannot write {place}: {error.strerror}") from None
