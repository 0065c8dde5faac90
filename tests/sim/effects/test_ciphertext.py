"""Only a person knows whether a service decrypts what SOPS has encrypted, and is asked once for each file."""

import json
import re
from pathlib import Path

import pytest

from tests.sim.decisions.project import releases_of, service

DEPLOY = "deploy --resolve-image never"
PAYLOAD = {"key": {"file": "conf/key.yaml"}}
WAYS = {
    "a secret": ({"secrets": ["key"]}, {"secrets": PAYLOAD}),
    "a config": ({"configs": ["key"]}, {"configs": PAYLOAD}),
    "a file": ({"volumes": ["./conf/key.yaml:/key.yaml:ro"]}, {}),
    "a folder": ({"volumes": ["./conf:/conf:ro"]}, {}),
}


def encrypted(data):
    return f"password: ENC[AES256_GCM,data:{data},iv:aXY=,tag:dGFn,type:str]"


def write(release, text, settings, sections):
    Path("conf").mkdir(exist_ok=True)
    Path("conf/key.yaml").write_text(text)
    web = service(release, restart="always", **settings)
    Path("compose.yaml").write_text(json.dumps({"name": "shop", "services": {"web": web}, **sections}))


def accept_flag(swarm):
    return re.search(r"--accept input-is-lacking:\S+", swarm.shoal(DEPLOY, fails=True))[0]


@pytest.mark.parametrize("way", WAYS)
def test_a_file_that_nobody_has_decrypted_is_refused(swarm, way):
    write(1, "password: plain", *WAYS[way])
    swarm.shoal(DEPLOY)
    write(2, encrypted("YQ=="), *WAYS[way])
    assert "key" in accept_flag(swarm)
    assert releases_of(swarm, "web") == [1]


@pytest.mark.parametrize("way", WAYS)
def test_a_service_that_decrypts_needs_consent_only_once(swarm, way):
    write(1, encrypted("YQ=="), *WAYS[way])
    swarm.shoal(f"{DEPLOY} {accept_flag(swarm)}")
    write(2, encrypted("Yg=="), *WAYS[way])
    swarm.shoal(DEPLOY)
    assert releases_of(swarm, "web") == [2]


def test_a_rotation_by_another_name_needs_no_consent(swarm):
    write(1, encrypted("YQ=="), *WAYS["a secret"])
    swarm.shoal(f"{DEPLOY} --accept-losses")
    write(2, encrypted("Yg=="), {"secrets": ["key"]}, {"secrets": {"key": PAYLOAD["key"] | {"name": "key-2"}}})
    swarm.shoal(DEPLOY)


def test_consent_to_one_file_does_not_cover_its_folder(swarm):
    write(1, encrypted("YQ=="), *WAYS["a folder"])
    swarm.shoal(f"{DEPLOY} --accept-losses")
    Path("conf/other.yaml").write_text(encrypted("Yg=="))
    assert "other.yaml" in accept_flag(swarm)
