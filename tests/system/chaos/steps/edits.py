"""Edits of the stack file. The services that come and go are pages below the shop's name, which show their files."""

from __future__ import annotations

from typing import Any

from tests.system.chaos.operator import Operator
from tests.system.chaos.witness.evidence import Command
from tests.system.chaos.witness.visitor import SITE

MAX_PAGES = 2
ROUTE_OPTIONS = {
    **dict.fromkeys(("compress", "sticky", "hsts", "request-header.X-Drill"), "true"),
    "rate-limit": "10000/1s",
    "max-body": "1m",
    "redirect": f"www.{SITE}={SITE}",
    # the application approves everything
    "forward-auth": "app:8000/release",
}
# $$ is a dollar sign in a Compose file
PAGE = (
    "cp /proc/mounts /run/secrets/text /tmp; echo $$NAME >/tmp/name; "
    "echo 'server { location ~ ([a-z]+)$$ { alias /tmp/$$1; } }' >/etc/nginx/conf.d/page.conf; "
    "exec nginx -g 'daemon off;'"
)


def pages(operator: Operator) -> list[str]:
    return [name for name in operator.changes["services"] if name.startswith("page")]


def add_service(operator: Operator) -> None:
    name = f"page{operator.number}"
    if "secrets" not in operator.changes:
        operator.edit("echo first >text")
        operator.section("secrets")["text"] = {"file": "./text"}
    operator.section("services")[name] = {
        "image": "nginx:1.28",
        "command": ["sh", "-c", PAGE],
        "environment": {"NAME": "{{.Service.Name}}"},
        "networks": {"front": {}},
        "secrets": ["text"],
        "deploy": {
            "labels": {"shoal.https": f"{SITE}/{name}"},
            "update_config": {"monitor": "100ms"},
            "restart_policy": {"delay": "1s"},
        },
    }
    _expect_pages(operator, operator.deploy())


def rename_service(operator: Operator) -> None:
    services = operator.section("services")
    services[f"page{operator.number}"] = services.pop(operator.chance.choice(pages(operator)))
    _expect_pages(operator, operator.deploy())


def remove_service(operator: Operator) -> None:
    del operator.section("services")[operator.chance.choice(pages(operator))]
    _expect_pages(operator, operator.deploy())


def edit_network(operator: Operator) -> None:
    """Add, rename or remove a further network of the proxy."""
    names = _edit_entry(operator, operator.section("networks"), "extra", {})
    operator.section("services", "proxy")["networks"] = ["front", *names]
    ids = "docker service inspect shop_proxy --format '{{range .Spec.TaskTemplate.Networks}}{{.Target}} {{end}}'"
    check = ids + " | xargs docker network inspect --format '{{.Name}}' | sed -n 's/^shop_extra/extra/p'"
    operator.expect(operator.deploy(), check, "".join(names))


def change_network_option(operator: Operator) -> None:
    """The change of an existing network must take effect or be refused."""
    ((name, options),) = operator.section("networks").items()
    option = operator.chance.choice(["internal", "attachable"])
    options[option] = not options.get(option)
    command = operator.deploy(may_fail=True)
    check = f"docker network inspect shop_{name} --format '{{{{.{option.title()}}}}}'"
    operator.expect(command, check, str(options[option]).lower())
    if not command.succeeded:
        options[option] = not options[option]


def edit_volume(operator: Operator) -> None:
    """Add, rename or remove the volume of a page."""
    page = operator.chance.choice(pages(operator))
    service, declared = operator.section("services", page), operator.section("volumes")
    own = {mount["source"]: declared.pop(mount["source"]) for mount in service.get("volumes", ())}
    names = _edit_entry(operator, own, "files", {})
    declared.update(own)
    service["volumes"] = [{"type": "volume", "source": name, "target": f"/{name}"} for name in names]
    check = _visit(operator, page, "mounts") + r" | sed -En 's,.* /(files[0-9]+) .*,\1,p'"
    operator.expect(operator.deploy(), check, "".join(names))


def edit_label(operator: Operator) -> None:
    """Add, rename or remove a label. Even the database's must cost no request."""
    service = operator.chance.choice(["app", "proxy", "db"])
    names = _edit_entry(operator, operator.section("services", service, "deploy", "labels"), "team", "yes")
    keys = "'{{range $key, $_ := .Spec.Labels}}{{println $key}}{{end}}'"
    check = f"docker service inspect shop_{service} --format {keys} | sed -n /^team/p"
    operator.expect(operator.deploy(), check, "".join(names))


def change_route_options(operator: Operator) -> None:
    """Give the site another set of options, none of which may cost a request."""
    labels = operator.section("services", "app", "deploy", "labels")
    for name, value in ROUTE_OPTIONS.items():
        labels.pop(f"shoal.https.{name}", None)
        if operator.chance.random() < 0.5:
            labels[f"shoal.https.{name}"] = value
    labels["shoal.https.response-header.X-Step"] = str(operator.number)
    check = f"visit {SITE} /release -o /dev/null -w '%header{{x-step}}'"
    operator.expect(operator.deploy(), check, operator.number)


def switch_health_check(operator: Operator) -> None:
    service = operator.section("services", operator.chance.choice(["app", "proxy"]))
    if not service.pop("healthcheck", None):
        service["healthcheck"] = {"test": ["NONE"]}
    operator.deploy()


def rotate_secret(operator: Operator) -> None:
    operator.edit(f"echo {operator.number} >text")
    command = operator.deploy()
    for page in pages(operator):
        operator.expect(command, _visit(operator, page, "text"), operator.number)


def rotate_password(operator: Operator) -> None:
    password = f"password{operator.number}"
    operator.edit(f"echo {password} >db_password")
    operator.excuse(only_orders=True)
    command = operator.deploy()
    operator.rollback_to = ""
    check = f"docker exec -e PGPASSWORD={password} shop_db.1 psql -h db -U postgres -Atc 'SELECT 1'"
    operator.expect(command, check, 1)


def _edit_entry(operator: Operator, entries: dict[str, Any], prefix: str, value: object) -> list[str]:
    """Add an entry whose name has this prefix, or rename or remove the one that exists. Return the names now."""
    old = next((name for name in entries if name.startswith(prefix)), None)
    if old is not None:
        del entries[old]
        if operator.chance.random() < 0.5:
            return []
    name = f"{prefix}{operator.number}"
    entries[name] = value
    return [name]


def _visit(operator: Operator, page: str, file: str) -> str:
    route = operator.section("services", page, "deploy", "labels")["shoal.https"]
    return f"visit {SITE} {route.removeprefix(SITE)}/{file}"


def _expect_pages(operator: Operator, command: Command) -> None:
    names = "\n".join(sorted(f"shop_{page}" for page in pages(operator)))
    operator.expect(command, "docker service ls --filter name=shop_page --format '{{.Name}}' | sort", names)
    for page in pages(operator):
        operator.expect(command, _visit(operator, page, "name"), f"shop_{page}")
