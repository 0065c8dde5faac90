"""What users have copied: a stack that the README once had, and the replicated shop."""

from __future__ import annotations

import pytest

from tests.system.chaos.replicated import prepare_shop
from tests.system.chaos.stage import Setup, running_stage
from tests.system.members.patroni_image import OLD_SHOP
from tests.system.releases import extract
from tests.system.test_docs import blocks

pytestmark = pytest.mark.root
LAST_WITH_STACK_IN_README = "526ead6d"


@pytest.fixture(scope="module")
def do():
    with running_stage(Setup(variant="replicated")) as stage:

        def run(line):
            command = stage.shell.run(f"set -e\n{line}")
            assert command.succeeded, str(command)
            return command.output

        prepare_shop(run)
        yield run


def test_the_stack_of_the_readme(do, tmp_path):
    extract(LAST_WITH_STACK_IN_README, tmp_path, "README.md")
    stack = (tmp_path / "README.md").read_text().partition("```yaml")[2].partition("```")[0]
    # unlike the public image, the stand-in has no default site
    do("echo 'server { return 200 Welcome; }' >default.conf; docker create --name nginx nginx:1.28")
    do("docker cp default.conf nginx:/etc/nginx/conf.d/; docker commit nginx nginx")
    do("docker secret create password db_password")
    do(f"shoal stack deploy --wait -c - first <<'END'{stack}END")
    assert do("shoal route authority >first.crt; visit shop.localhost / --cacert first.crt") == "Welcome"
    do("shoal volume backup first_data; shoal volume rehearse first_data; shoal stack rm --wait first")


def test_orders_survive_the_move_and_come_back_from_a_dump(do):
    adding, moving, restoring = blocks(OLD_SHOP / "README.md")
    order = "within 60 shoal lab exec m1 -- curl -fsS -m 5 -X PUT 127.0.0.1:8080/orders/"
    do(f"shoal stack deploy --wait -c compose.yaml shop; {order}1")
    role = "-c \"create role author login password 'word'\" -c 'grant select on orders to author'"
    setting = "-c \"alter database postgres set work_mem = '7MB'\""
    do(f"""shoal exec shop_db psql -U postgres {role} {setting} -c 'create database "my blog" owner author'""")
    do("shoal exec shop_db psql -U author 'my blog' -c 'create table posts as select 7'")
    # the image is a stand-in
    do(adding.replace(" --build", ""))
    # a person would be asked, since the first database goes
    do(moving.replace("--prune", "--prune --accept-losses"))
    do(f"{order}2")
    assert do("list_orders") == "[1, 2]"
    author = "shoal exec shop_postgres env PGPASSWORD=word psql -qAt -h postgres -U author"
    assert do(f"{author} 'my blog' -c 'delete from posts returning *'") == "7"
    do(f"""{author} postgres -c "alter role author password 'forgotten'" """)
    do(restoring)
    assert do(f"{author} 'my blog' -c 'select * from posts'") == "7"
    assert do(f"{author} postgres -c 'select count(*) from orders' -c 'show work_mem'") == "1\n7MB"
    assert do("list_orders") == "[1]"
