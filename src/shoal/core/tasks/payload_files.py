"""Turns secrets and configs into files in a container: path, owner, mode and content.

Error messages contain the names of references, never their content.
"""

from __future__ import annotations

from shoal.core.services.payload_versions import config_key, secret_key
from shoal.core.services.placeholders import Context
from shoal.errors import InvalidArgument, NotFound
from shoal.language.file_archive import ARCHIVE_UID
from shoal.language.golang_functions import DiscreetError, discreet_text
from shoal.language.golang_template import TemplateError, Values, check_functions, render
from shoal.lib.user_text import as_utf8
from shoal.model.base import Struct, replace
from shoal.model.containers.container import FileInContainer
from shoal.model.containers.spec import ContainerSpec, ReferenceFileTarget
from shoal.model.objects import Config, Secret

SECRETS_DIRECTORY = "/run/secrets"
CONFIGS_DIRECTORY = "/"
MODE_BITS = 0o7777
# The recipe's image has no library to decode this secret. The original stays too, since members compare its digest.
RECIPE_ARCHIVE = "recipe-archive"
ANY_BYTES = "surrogateescape"


class Payloads(Struct):
    """The secrets and configs assigned to a node, by their versions' ids."""

    secrets: dict[str, Secret] = {}
    configs: dict[str, Config] = {}


def missing_payloads(spec: ContainerSpec, payloads: Payloads) -> tuple[str, ...]:
    """Return the container's secrets and configs that are missing from `payloads`, as words for a message."""
    secrets = [
        f"secret {each.secret_name} ({each.secret_id})"
        for each in spec.secrets
        if secret_key(each) not in payloads.secrets
    ]
    configs = [
        f"config {each.config_name} ({each.config_id})"
        for each in spec.configs
        if config_key(each) not in payloads.configs
    ]
    return (*secrets, *configs)


def container_files(spec: ContainerSpec, payloads: Payloads, context: Context) -> tuple[FileInContainer, ...]:
    """Return the files for a container's secrets and configs.

    Raises:
        NotFound: a secret or config is missing from `payloads`.
        InvalidArgument: an invalid owner or template.
    """
    missing = missing_payloads(spec, payloads)
    if missing:
        raise NotFound(f"{', '.join(missing)} not found: removed from the swarm, or never sent to this node")
    expander = _Expander(spec, payloads, context)
    files = []
    for secret in spec.secrets:
        assert secret.file is not None, "a validated spec has one"
        found = payloads.secrets[secret_key(secret)]
        content = expander.content("secret", found)
        files.append(_file(f"secret {secret.secret_name}", secret.file, SECRETS_DIRECTORY, content))
        if secret.file.name == RECIPE_ARCHIVE and (converted := as_utf8(content)) != content:
            files.append(replace(files[-1], path=f"{files[-1].path}.utf-8", content=converted))
    for config in spec.configs:
        assert config.file is not None, "a validated spec has one"
        content = expander.content("config", payloads.configs[config_key(config)])
        files.append(_file(f"config {config.config_name}", config.file, CONFIGS_DIRECTORY, content))
    return tuple(files)


class _Expander:
    """Returns the content of payloads with templates expanded. Templates refer to other payloads by file name."""

    def __init__(self, spec: ContainerSpec, payloads: Payloads, context: Context) -> None:
        self._context = context
        self._template = ""
        self._environment = dict(line.partition("=")[::2] for line in spec.env)
        secrets, configs = payloads.secrets, payloads.configs
        self._secrets = {each.file.name: secrets[secret_key(each)].spec.data for each in spec.secrets if each.file}
        self._configs = {each.file.name: configs[config_key(each)].spec.data for each in spec.configs if each.file}

    def content(self, word: str, payload: Secret | Config) -> bytes:
        spec = payload.spec
        if spec.templating is None or spec.templating.name != "golang":
            return spec.data
        where = f"{word} {spec.name}"
        functions = {"secret": self._secret, "config": self._config, "env": self._env}
        values = Values(self._context.tree(), functions, budget=self._context.budget)
        # binary data passes through unchanged
        self._template = spec.data.decode(errors=ANY_BYTES)
        try:
            if self._context.is_trial:
                check_functions(self._template, functions)
                # what it does with a made-up node or task says nothing about real ones
                if "Node" not in self._template and "Task" not in self._template:
                    self._try(values)
                return b""
            return render(self._template, values).encode(errors=ANY_BYTES)
        except TemplateError as error:
            reason = discreet_text(error) if isinstance(payload, Secret) else str(error)
        except UnicodeEncodeError:
            reason = "an escape stands for half of a surrogate pair; write the character itself"
        raise InvalidArgument(f"{where}: failed to expand its template: {reason}")

    def _try(self, values: Values) -> None:
        try:
            render(self._template, values)
        except TemplateError as error:
            # what goes wrong with the value of a secret is left to the node
            if isinstance(error, DiscreetError) or "secret" not in self._template:
                raise

    def _no_target(self, word: str, name: str) -> DiscreetError:
        # a computed name may contain the value of a secret
        is_literal = f'{word} "{name}"' in self._template
        shown = f'"{name}"' if is_literal else "with a computed name"
        return DiscreetError(f"{word} {shown}: the service has no {word} with this target")

    def _env(self, name: str) -> str:
        # like Docker, treat unset variables as empty
        return self._environment.get(name, "")

    def _secret(self, name: str) -> str:
        if name not in self._secrets:
            raise self._no_target("secret", name)
        return self._secrets[name].decode(errors=ANY_BYTES)

    def _config(self, name: str) -> str:
        if name not in self._configs:
            raise self._no_target("config", name)
        return self._configs[name].decode(errors=ANY_BYTES)


def _file(where: str, target: ReferenceFileTarget, directory: str, content: bytes) -> FileInContainer:
    if target.uid == ARCHIVE_UID:
        owner = _number(where, "gid", target.gid)
        return FileInContainer(path=_absolute(target.name, directory), content=content, uid=owner, is_archive=True)
    return FileInContainer(
        path=_absolute(target.name, directory),
        content=content,
        uid=_number(where, "uid", target.uid),
        gid=_number(where, "gid", target.gid),
        # used exactly as given: mode 0 is readable only for root
        mode=target.mode & MODE_BITS,
    )


def _absolute(name: str, directory: str) -> str:
    path = name if name.startswith("/") else f"{directory}/{name}"
    parts: list[str] = []
    for part in path.split("/"):
        if part == "..":
            parts = parts[:-1]
        elif part not in ("", "."):
            parts.append(part)
    return "/" + "/".join(parts)


def _number(where: str, field: str, text: str) -> int:
    if not text:
        return 0
    if not (text.isascii() and text.isdecimal() and len(text) <= len(str(1 << 32)) and int(text) < (1 << 32) - 1):
        raise InvalidArgument(f'{where}: {field} "{text}" is not a numeric user or group id')
    return int(text)
