"""The fixture `swarm`: the real `shoal` command, API, leader and agents, on four hosts in simulated time.

    def test_a_database_waits_for_its_host(swarm):
        swarm.deploy("shop", "{services: {db: {image: postgres, volumes: [data:/data]}}, volumes: {data: {}}}")
        swarm.promote("h2", "h3")
        (home,) = swarm.places("shop_db")
        home.power_off()
        swarm.pass_seconds(120)
        swarm.change_leader()
        assert swarm.places("shop_db") == []
        assert f"waits for node {home.name}" in swarm.shoal("status", fails=True)
        swarm.switch_on(home)
        swarm.until(lambda: swarm.places("shop_db") == [home])

h1 is the only manager at first. Time passes only while a command or the test waits, so keep the default timeouts.
A test fails if a daemon logs an unexpected exception.

Containers run no program. They do what their variables say: `FLAW=crash:5` exits with 1 after five seconds, `FLAW=sick`
fails its health check, `FLAW=quit:5` exits with 0 after five seconds, `EXITS=yes` completes,
`PORT=80` listens after a random time or after `LISTENS_IN=1`, `SECOND_PORT=443` opens with it or after `SECOND_IN=3`,
and `STOPS_IN=8` takes that long to stop, with `HANDLES_SIGNAL=yes` in a handler of its signal.
`STREAMS=yes` has a visitor with an event stream. With `UPGRADES=yes`, an
earlier `RELEASE` doesn't start on the volume of a later one. Visitors get 200, another status with
`FLAW=status:500`, or with `PROXIES=shop_app` the answer of that service. Such a flaw ends after
`WARMS_UP_IN=20`, or when a task of `NEEDS=shop_setup` has ended. The port `NO_HTTP=22` speaks another protocol.
A volume is a list in `host.volumes.rows`. Every image exists, unless `missing` is in its name.

There is no Raft, kernel or HAProxy: test those in `tests/system`.
"""
