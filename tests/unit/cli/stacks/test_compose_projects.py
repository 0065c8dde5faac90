"""A project that was written for Compose: which files are read and sent, and what the output reveals."""

import json

import pytest

from tests.unit.cli.stacks.test_stack_folders import Disks

CIPHERTEXT = "ENC[AES256_GCM,data:AA==,iv:AA==,tag:AA==,type:str]"


@pytest.fixture
def write(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def write_files(files):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)

    return write_files


def web(top=None, **settings):
    return json.dumps({"services": {"web": {"image": "good", **settings}}, **(top or {})})


def deploy(swarm, *flags):
    done = swarm.shoal("stack", "deploy", "--resolve-image", "never", *flags, "shop")
    swarm.pass_seconds(20)
    return done


def container(swarm):
    return swarm.view.service_named("shop_web").spec.task_template.container_spec


@pytest.mark.parametrize(
    ("dotenv", "environment", "flags", "expected"),
    [
        ("", {}, (), "development"),
        ("COMPOSE_FILE=compose.yaml:live/c.yaml", {}, (), "live-"),
        ("COMPOSE_FILE=live/c.yaml", {}, (), "live-inner"),
        ("COMPOSE_FILE=live/c.yaml\nX=outer", {}, (), "live-outer"),
        ("COMPOSE_PATH_SEPARATOR=;\nCOMPOSE_FILE=compose.yaml;live/c.yaml", {}, (), "live-"),
        ("COMPOSE_FILE=live/c.yaml", {"COMPOSE_FILE": "compose.yaml"}, (), "base"),
        ("COMPOSE_FILE=live/c.yaml", {}, ("-c", "compose.yaml"), "base"),
        ("COMPOSE_FILE=live/c.yaml", {"COMPOSE_DISABLE_ENV_FILE": "1"}, (), "development"),
        ("", {"COMPOSE_ENV_FILES": "other.env,live/.env"}, (), "live-inner"),
        ("", {"COMPOSE_ENV_FILES": "live/.env"}, ("--env-file", "other.env"), "live-"),
    ],
)
def test_the_variables_of_compose_choose_the_files(swarm, write, monkeypatch, dotenv, environment, flags, expected):
    write({"compose.yaml": web(command="base"), "compose.override.yaml": web(command="development"), ".env": dotenv})
    write({"live/c.yaml": web(command="live-${X:-}"), "live/.env": "X=inner", "other.env": "COMPOSE_FILE=live/c.yaml"})
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    done = deploy(swarm, *flags)
    assert container(swarm).args == (expected,)
    assert ("live/c.yaml" in done.out) == expected.startswith("live")
    assert ("compose.override.yaml is merged" in done.err) == (expected == "development")


def test_files_that_are_missing_or_that_compose_would_prefer_are_named(swarm, write):
    assert "no Compose file found" in deploy(swarm).err
    write(dict.fromkeys(("docker-compose.yaml", "docker-compose.yml", "compose.override.yml"), web()))
    said = deploy(swarm).err
    assert "compose.override.yml is not read" in said
    assert "prefers docker-compose.yml" in said
    write({".env": "COMPOSE_FILE=gone.yaml"})
    assert "COMPOSE_FILE: there is no file gone.yaml" in deploy(swarm).err


def test_a_service_of_an_inactive_profile_is_no_orphan(swarm, write):
    text = "services:\n  a: {image: good}\n  b: {image: good, profiles: [tools]}\n"
    write({"compose.yaml": text + "  c: {image: good}", ".env": "COMPOSE_REMOVE_ORPHANS=true"})
    deploy(swarm, "--profile", "tools")
    write({"compose.yaml": text})
    done = deploy(swarm, "--prune=false", "--accept-losses")
    assert "Removing" not in done.out
    assert "left as they are: shop_c; --prune removes" in done.err
    deploy(swarm)
    assert sorted(each.spec.name for each in swarm.view.services()) == ["shop_a", "shop_b"]


def test_a_port_is_announced_once_when_it_becomes_public(swarm, write, monkeypatch):
    Disks(swarm, monkeypatch)
    write({"compose.yaml": web(ports=["80:80", "127.0.0.1:15432:5432"])})
    done = deploy(swarm)
    assert ("Publishing port 80 of shop_web" in done.out, done.err) == (True, "")
    write({"compose.yaml": web(ports=["80:80", "15432:5432"])})
    assert "+ publishes port 15432 of shop_web" in deploy(swarm, "--dry-run").out
    assert "port 15432 of shop_web makes PostgreSQL public" in deploy(swarm, "--accept-losses").err
    assert "Publishing" not in deploy(swarm).out


@pytest.mark.parametrize(
    "settings",
    [
        {"env_file": ".env"},
        {"environment": {"ANY": "$PLAIN"}},
        {"command": "serve $DB_PASSWORD"},
        {"command": "redis-server --requirepass $PLAIN"},
        {"healthcheck": {"test": "mysqladmin ping -p$PLAIN"}},
        {"labels": {"url": "https://ann:$PLAIN@host"}},
        {"deploy": {"labels": {"basicauth.users": "$PLAIN"}}},
    ],
)
def test_a_plan_prints_no_password_that_comes_changes_or_goes(swarm, write, settings):
    write({"compose.yaml": web()})
    deploy(swarm)
    for text, number in ((web(**settings), 1), (web(**settings), 2), (web(), 2)):
        write({"compose.yaml": text, ".env": f"DB_PASSWORD=hunter{number}\nPLAIN=hunter-{number}"})
        plan = deploy(swarm, "--dry-run").out
        assert ("1 to update" in plan, "hunter" in plan) == (True, False), plan
        deploy(swarm)


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (web(env_file=".env"), 1),
        (web(environment=["KEY"]), 1),
        (web(entrypoint=["env"], command=["serve", "$KEY"]), 1),
        (web({"secrets": {"key": {"environment": "KEY"}}}), 1),
        (web({"secrets": {"key": {"file": ".env"}}}), 0),
    ],
)
def test_what_is_still_encrypted_is_reported_once(swarm, write, text, code):
    write({"compose.yaml": text, ".env": f"KEY={CIPHERTEXT}\nsops_mac={CIPHERTEXT}"})
    done = deploy(swarm)
    assert (done.code, done.err.count("still encrypted by SOPS")) == (code, 1)


def test_decrypted_variables_take_the_place_of_an_encrypted_file(swarm, write, monkeypatch):
    write(
        {"compose.yaml": web(env_file=".env", environment=["KEY"]), ".env": f"KEY={CIPHERTEXT}\nsops_mac={CIPHERTEXT}"}
    )
    monkeypatch.setenv("KEY", "a$b")
    assert deploy(swarm).code == 0
    assert "KEY=a$b" in container(swarm).env


def test_a_warning_about_many_services_takes_one_line(swarm, write):
    write({"compose.yaml": json.dumps({"services": {name: {"image": "good", "cpu_shares": 512} for name in "abc"}})})
    (line,) = deploy(swarm).err.splitlines()
    assert line.endswith("(also services.b.cpu_shares, services.c.cpu_shares)")


@pytest.fixture
def disks(swarm, monkeypatch):
    return Disks(swarm, monkeypatch)


@pytest.mark.parametrize(
    ("mount", "files", "outcome"),
    [
        ("./init.sh:/init.sh", {"init.sh": "true"}, "sent"),
        ("./sites:/etc/nginx/conf.d", {"sites/a.conf": "server {}"}, "sent"),
        ("./init.sh:/init.sh:rw", {"init.sh": "true"}, "filled"),
        ({"type": "bind", "source": "./a.sh", "target": "/a.sh", "read_only": False}, {"a.sh": "true"}, "filled"),
        ("./app.db:/etc/nginx/app.db", {"app.db": "rows"}, "filled"),
        ("./app.sql:/app.sql", {"app.sql": "SQLite format 3\0"}, "filled"),
        ("./store:/app/store", {"store": "rows"}, "filled"),
        ("./users.json:/app/users.json", {"users.json": "{}"}, "filled"),
        ("./users.yaml:/app/users.yaml", {"users.yaml": ""}, "filled"),
        ("./certs:/etc/letsencrypt", {"certs/a.pem": "key"}, "filled"),
        ("./uploads:/app/uploads", {"uploads/a.html": "text"}, "filled"),
    ],
)
def test_without_ro_only_scripts_and_configuration_are_read_only(swarm, disks, write, mount, files, outcome):
    write({"compose.yaml": web(volumes=[mount]), **files})
    assert deploy(swarm).code == 0
    assert (bool(container(swarm).secrets), bool(disks.uploads)) == (outcome == "sent", outcome == "filled")
    assert "Keeping service" in deploy(swarm).out


def test_a_file_that_a_node_has_stays_writable_whoever_deploys(swarm, disks, write, tmp_path):
    for checkout in ("ann", "bob"):
        write({f"{checkout}/c.yaml": web(volumes=["./app.ini:/app.ini"]), f"{checkout}/app.ini": "a=1"})
    disks.paths["n2"].add(f"{tmp_path}/ann/app.ini")
    for checkout in ("ann", "bob"):
        deploy(swarm, "-c", f"{checkout}/c.yaml")
        assert [each.source for each in container(swarm).mounts] == [f"{tmp_path}/ann/app.ini"]


def test_sites_join_their_new_proxy_and_share_one_warning(swarm, disks, write):
    for paths in disks.paths.values():
        paths.add("/run/docker.sock")
    site = {"image": "good", "labels": ["traefik.enable=true"]}
    proxy = {"image": "good", "volumes": ["/run/docker.sock:/run/docker.sock"], "depends_on": ["a", "b"]}
    write({"compose.yaml": json.dumps({"services": {"a": site, "b": site, "traefik": proxy}})})
    done = deploy(swarm)
    assert (done.err.count("\n"), "(also shop_b)" in done.err) == (1, True), done.err
    assert len({swarm.running(each.id)[0].node_id for each in swarm.view.services()}) == 1


@pytest.mark.parametrize(("labels", "expected"), [(["traefik.enable=true"], "8000,53/udp"), ([], None)])
def test_expose_is_kept_for_traefik(swarm, write, labels, expected):
    write({"compose.yaml": web(expose=[8000, "53/udp"], labels=labels)})
    deploy(swarm)
    assert container(swarm).labels.get("shoal.expose") == expected
