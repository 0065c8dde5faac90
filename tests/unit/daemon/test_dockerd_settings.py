"""Files and flags copied from dockerd: all of its settings are known, and both ways of giving them mean the same."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from shoal.daemon.main import main
from shoal.daemon.server.listeners import descriptors_of_systemd
from shoal.daemon.settings import ignored as fixed_settings
from shoal.daemon.settings.containers import container_defaults
from shoal.daemon.settings.ignored import FIXED
from shoal.daemon.settings.values import Settings, read_file
from shoal.errors import InvalidArgument, Unimplemented

# values that need nothing special on the machine, by key; each flag is the key if none is named
SETTINGS_OF_DOCKERD: dict[str, tuple[object, str]] = {
    "allow-direct-routing": (False, ""),
    "bip": ("172.26.0.1/16", ""),
    "bridge": ("docker0", ""),
    "bridge-accept-fwmark": ("0x1/0x3", ""),
    "cdi-spec-dirs": (["/etc/cdi"], "--cdi-spec-dir"),
    "cgroup-parent": ("tenants", ""),
    "containerd": ("/run/containerd/containerd.sock", ""),
    "containerd-namespace": ("moby", ""),
    "containerd-plugin-namespace": ("plugins.moby", "--containerd-plugins-namespace"),
    "cpu-rt-period": (1_000_000, ""),
    "cpu-rt-runtime": (950_000, ""),
    "cri-containerd": (False, ""),
    "debug": (True, ""),
    "default-cgroupns-mode": ("private", ""),
    "default-ipc-mode": ("shareable", ""),
    "default-runtime": ("runc", ""),
    "default-shm-size": ("64M", ""),
    "default-stop-timeout": (5, ""),
    "dns": (["10.0.0.53"], ""),
    "dns-opts": (["ndots:2"], "--dns-opt"),
    "dns-search": (["example.com"], ""),
    "exec-opts": (["native.cgroupdriver=systemd"], "--exec-opt"),
    "experimental": (True, ""),
    "firewall-backend": ("iptables", ""),
    "fixed-cidr": ("172.26.1.0/24", ""),
    "group": ("root", ""),
    "host-gateway-ips": (["192.0.2.1"], "--host-gateway-ip"),
    "http-proxy": ("http://proxy:3128", ""),
    "https-proxy": ("http://proxy:3128", ""),
    "icc": (False, ""),
    "init": (True, ""),
    "insecure-registries": (["registry:5000"], "--insecure-registry"),
    "ip": ("127.0.0.1", ""),
    "ip-forward": (True, ""),
    "ip-forward-no-drop": (True, ""),
    "ip-masq": (True, ""),
    "ip6tables": (False, ""),
    "iptables": (False, ""),
    "labels": (["a=b"], "--label"),
    "live-restore": (True, ""),
    "log-driver": ("local", ""),
    "log-format": ("json", ""),
    "max-concurrent-downloads": (6, ""),
    "max-concurrent-uploads": (6, ""),
    "max-download-attempts": (6, ""),
    "metrics-addr": ("127.0.0.1:9323", ""),
    "mtu": (1400, ""),
    "network-control-plane-mtu": (1500, ""),
    "network-diagnostic-port": (8080, ""),
    "no-new-privileges": (True, ""),
    "no-proxy": ("localhost", ""),
    "node-generic-resources": (["gpu=1"], "--node-generic-resource"),
    "raw-logs": (True, ""),
    "registry-mirrors": (["https://mirror"], "--registry-mirror"),
    "rootless": (False, ""),
    "seccomp-profile": ("unconfined", ""),
    "shutdown-timeout": (60, ""),
    "storage-driver": ("btrfs", ""),
    "storage-opts": (["overlay2.override_kernel_check=true"], "--storage-opt"),
    "swarm-default-advertise-addr": ("eth0", ""),
    "tls": (False, ""),
    "tlsverify": (False, ""),
    "userland-proxy": (False, ""),
    "userland-proxy-path": ("/usr/bin/docker-proxy", ""),
    "userns-remap": ("", ""),
}


def written(tmp_path: Path, content: object) -> Path:
    path = tmp_path / "daemon.json"
    path.write_text(json.dumps(content))
    return path


@pytest.mark.parametrize("key", SETTINGS_OF_DOCKERD)
def test_each_setting_is_accepted_in_the_file_and_as_a_flag(tmp_path: Path, key: str) -> None:
    value, flag = SETTINGS_OF_DOCKERD[key]
    read_file(written(tmp_path, {key: value}), Settings())
    text = str(value[0] if isinstance(value, list) else value)
    argument = f"{flag or f'--{key}'}={text.lower() if isinstance(value, bool) else text}"
    done = CliRunner().invoke(main, ["--config-file", "/dev/null", "--validate", argument])
    assert (done.exit_code, done.output) == (0, "configuration OK\n")


def test_a_whole_file_is_accepted_at_once(tmp_path: Path) -> None:
    content: dict[str, object] = {key: value for key, (value, _) in SETTINGS_OF_DOCKERD.items() if "proxy" not in key}
    content["proxies"] = {"http-proxy": "http://proxy:3128", "no-proxy": "localhost"}
    content["builder"] = {"gc": {"enabled": True, "defaultKeepStorage": "20GB"}}
    settings = read_file(written(tmp_path, content), Settings())
    assert (settings.http_proxy, settings.https_proxy, settings.no_proxy) == ("http://proxy:3128", "", "localhost")
    assert "storage-driver: has no effect: images are always stored for the kernel's overlay filesystem" in (
        settings.notices
    )


@pytest.mark.parametrize(
    ("key", "value", "text"),
    [
        ("authorization-plugins", ["opa"], "nobody would check requests"),
        ("userns-remap", "default", "user namespaces are not supported"),
        ("storage-opts", ["overlay2.size=1G"], "the size of a container's filesystem can't be limited"),
        ("cri-containerd", True, "there is no containerd here"),
        ("exec-opts", ["isolation=process"], "unknown option: 'isolation'"),
        ("exec-opts", ["native.cgroupdriver"], "must be formatted 'opt=value'"),
        ("firewall-backend", "pf", 'use "iptables" or "nftables"'),
    ],
)
def test_what_would_be_dangerous_to_ignore_is_refused_either_way(
    tmp_path: Path, key: str, value: object, text: str
) -> None:
    with pytest.raises((InvalidArgument, Unimplemented), match=text):
        read_file(written(tmp_path, {key: value}), Settings())
    flag = (FIXED[key].flags or (f"--{key}",))[-1]
    word = str(value[0] if isinstance(value, list) else value).lower()
    done = CliRunner().invoke(main, ["--config-file", "/dev/null", "--validate", f"{flag}={word}"])
    assert done.exit_code == 1
    assert text in done.output


def test_selinux_is_refused_only_where_it_would_protect(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = written(tmp_path, {"selinux-enabled": True})
    monkeypatch.setattr(fixed_settings, "SELINUX", tmp_path / "none")
    assert read_file(path, Settings()).notices == ("selinux-enabled: has no effect: this host doesn't have SELinux",)
    monkeypatch.setattr(fixed_settings, "SELINUX", tmp_path)
    with pytest.raises(Unimplemented, match="containers run without SELinux labels"):
        read_file(path, Settings())


def test_the_former_key_for_the_host_gateway(tmp_path: Path) -> None:
    assert read_file(written(tmp_path, {"host-gateway-ip": "192.0.2.1"}), Settings()).host_gateway_ips == ("192.0.2.1",)
    with pytest.raises(InvalidArgument, match="must not both be specified"):
        read_file(written(tmp_path, {"host-gateway-ip": "192.0.2.1", "host-gateway-ips": []}), Settings())
    with pytest.raises(InvalidArgument, match="only one IPv4 and one IPv6 address"):
        container_defaults(Settings(host_gateway_ips=("192.0.2.1", "192.0.2.2")))


def test_seccomp_profiles_come_from_a_file(tmp_path: Path) -> None:
    path = written(tmp_path, {"defaultAction": "SCMP_ACT_ALLOW"})
    found = container_defaults(Settings(seccomp_profile=str(path)))
    assert (found.seccomp_mode, found.seccomp_profile) == ("custom", path.read_text())
    assert container_defaults(Settings(seccomp_profile="unconfined")).seccomp_mode == "unconfined"
    path.write_text("no profile")
    for wrong, text in ((path, "not a JSON object"), (tmp_path / "none", "No such file")):
        with pytest.raises(InvalidArgument, match=text):
            container_defaults(Settings(seccomp_profile=str(wrong)))


def test_sockets_of_systemd() -> None:
    environment = {"LISTEN_PID": "7", "LISTEN_FDS": "2", "LISTEN_FDNAMES": "docker.socket:other"}
    assert descriptors_of_systemd(environment, 7) == (3, 4)
    assert descriptors_of_systemd(environment, 7, "*") == (3, 4)
    assert descriptors_of_systemd(environment, 7, "other") == descriptors_of_systemd(environment, 7, "4") == (4,)
    for process, wanted in ((8, ""), (7, "none")):
        with pytest.raises(InvalidArgument, match="no sockets found via socket activation"):
            descriptors_of_systemd(environment, process, wanted)


def test_tls_as_with_dockerd(tmp_path: Path) -> None:
    assert (Settings().uses_tls, Settings().verifies_clients) == (False, False)
    without_clients = Settings(tls_verify=False)
    assert (without_clients.uses_tls, without_clients.verifies_clients) == (True, False)
    assert not Settings(tls=True).verifies_clients
    # nobody names a CA for nothing
    assert Settings(tls=True, tls_ca_certificate=tmp_path).verifies_clients
    assert not Settings(tls=True, tls_verify=False, tls_ca_certificate=tmp_path).verifies_clients
    assert Settings(tls_verify=True).listen_on == ("unix:///run/shoal/shoal.sock", "tcp://localhost:2376")


def test_short_flags_and_null(tmp_path: Path) -> None:
    done = CliRunner().invoke(main, ["--config-file", "/dev/null", "--validate", "-b=none", "-l=debug", "-D=false"])
    assert (done.exit_code, done.output) == (0, "configuration OK\n")
    assert read_file(written(tmp_path, {"mtu": None, "max-concurrent-uploads": None}), Settings()) == Settings()


@pytest.mark.parametrize("words", [["-Dl", "warn"], ["-Dlwarn"], ["-DH=unix:///x.sock"], ["-Dfalse"]])
def test_flags_joined_to_the_debug_switch(words: list[str]) -> None:
    done = CliRunner().invoke(main, ["--config-file", "/dev/null", *words, "--validate"])
    assert (done.exit_code, done.output) == (0, "configuration OK\n")
