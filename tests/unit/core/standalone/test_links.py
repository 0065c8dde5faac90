"""What linked containers know of each other."""

from shoal.core.standalone.links import link_environment, link_host, link_names, shown_links
from shoal.model.containers.container import Container, ContainerConfig, ContainerState
from shoal.model.containers.standalone import ContainerLink, StandaloneConfig
from shoal.model.netstate import JoinedNetwork


def container(name, address="", **standalone):
    networks = (JoinedNetwork(name="bridge", network_id="b", addresses=(f"{address}/32",)),) if address else ()
    config = ContainerConfig(
        name=name,
        image="i",
        env=("KIND=sql", "PATH=/bin"),
        networks=networks,
        standalone_config=StandaloneConfig(**standalone),
    )
    state = ContainerState(status="running")
    return Container(id=f"{name:0>64}", config=config, image_id="", created_at_ns=0, state=state)


def test_a_linked_container_is_described_by_variables_and_a_line_of_hosts():
    database = container("db", "172.18.0.2", exposed_ports=("5432/tcp", "53/udp"))
    assert link_host(database, "my-db") == f"172.18.0.2 my-db {database.id[:12]} db"
    assert link_environment("web", database, "my-db", ("KIND=none", "A=b"), ("80/tcp",)) == (
        "MY_DB_PORT=tcp://172.18.0.2:80",
        "MY_DB_PORT_80_TCP=tcp://172.18.0.2:80",
        "MY_DB_PORT_80_TCP_ADDR=172.18.0.2",
        "MY_DB_PORT_80_TCP_PORT=80",
        "MY_DB_PORT_80_TCP_PROTO=tcp",
        "MY_DB_PORT_5432_TCP=tcp://172.18.0.2:5432",
        "MY_DB_PORT_5432_TCP_ADDR=172.18.0.2",
        "MY_DB_PORT_5432_TCP_PORT=5432",
        "MY_DB_PORT_5432_TCP_PROTO=tcp",
        "MY_DB_PORT_53_UDP=udp://172.18.0.2:53",
        "MY_DB_PORT_53_UDP_ADDR=172.18.0.2",
        "MY_DB_PORT_53_UDP_PORT=53",
        "MY_DB_PORT_53_UDP_PROTO=udp",
        "MY_DB_NAME=/web/my-db",
        "MY_DB_ENV_KIND=sql",
        "MY_DB_ENV_A=b",
    )


def test_links_are_names_of_the_linked_container():
    links = (ContainerLink(name="db", alias="store", container_id="1"),)
    assert link_names([container("web", links=links), container("db")]) == {"1": ["/web/store"]}
    assert shown_links("web", links) == ["/db:/web/store"]


def test_a_linked_container_without_ports_has_no_variables_for_them():
    assert link_environment("web", container("db", "172.18.0.2"), "db") == ("DB_NAME=/web/db", "DB_ENV_KIND=sql")
