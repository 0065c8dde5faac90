"""People hear of each failure once, and never of planned work."""

from tests.sim.swarm.swarm import DATA


def notify(swarm, flags=""):
    swarm.promote("h2", "h3")
    swarm.shoal("secret create hook -", "https://hook.test/")
    swarm.shoal(f"swarm update --notify json:hook {flags}")


def test_a_release_a_reboot_and_a_drain_send_nothing(swarm):
    swarm.start("shop", "--https shop.test --https-port 80 --env PORT=80", replicas=2)
    swarm.create("db", f"{DATA} --constraint node.hostname==h1")
    (first,) = swarm.until(lambda: swarm.places("db"))
    notify(swarm, "--notify-after 5s")
    swarm.shoal("service update --force shop")
    first.shut_down()
    swarm.until(lambda: not first.is_up)
    first.power_off()
    swarm.pass_seconds(40)
    swarm.switch_on(first)
    swarm.until(lambda: swarm.places("db") and not swarm.get("/shoal/status")["Alerts"])
    swarm.shoal("service update --constraint-rm node.hostname==h1 db")
    swarm.shoal("node drain --wait h1")
    # messages arrive in order, so this one shows that no other is on its way
    swarm.shoal("service scale -d shop=0")
    assert swarm.until(swarm.webhooks.told) == ["route shop raised"]


def test_what_one_leader_could_not_deliver_is_told_once_by_the_next(swarm):
    notify(swarm)
    swarm.webhooks.are_down = True
    swarm.hosts["h4"].power_off()
    swarm.until(lambda: "notify" in {each.kind for each in swarm.findings()})
    assert swarm.change_leader().name == "h2"
    swarm.webhooks.are_down = False
    swarm.until(swarm.webhooks.told)
    swarm.switch_on(swarm.hosts["h4"])
    swarm.pass_seconds(200)
    assert swarm.webhooks.told() == ["node h4 raised", "node h4 resolved"]


def test_a_dead_receiver_holds_up_no_other_and_gets_its_messages_later(swarm):
    swarm.promote("h2", "h3")
    swarm.shoal("secret create alerts -", "mailto://a\ntgram://b")
    swarm.shoal("swarm update --notify apprise:alerts")
    swarm.webhooks.down = {"mailto://a"}
    swarm.hosts["h4"].power_off()
    swarm.until(lambda: swarm.webhooks.titles)
    swarm.switch_on(swarm.hosts["h4"])
    swarm.pass_seconds(200)
    swarm.change_leader()
    swarm.pass_seconds(20)
    both = ["node h4 is down", "node h4 is no longer missing"]
    assert swarm.webhooks.titles == {"tgram://b": both}
    assert "notify" in {each.kind for each in swarm.findings()}
    swarm.webhooks.down = set()
    swarm.until(lambda: "notify" not in {each.kind for each in swarm.findings()})
    swarm.pass_seconds(5)
    assert swarm.webhooks.titles == {"tgram://b": both, "mailto://a": both}


def is_undelivered(swarm):
    return "notify" in {each.kind for each in swarm.findings()}


def test_messages_that_are_always_refused_let_later_ones_pass_and_are_dropped(swarm, monkeypatch):
    monkeypatch.setattr("shoal.manager.status.notifier.PASSED_LIFETIME_NS", 400 * 10**9)
    notify(swarm, "--notify-after 5s")
    swarm.webhooks.refused_words = {'"subject": "spam'}
    for name in ("spam1", "spam2"):
        swarm.create(name, "--env FLAW=crash:1")
    swarm.pass_seconds(100)
    swarm.hosts["h4"].power_off()
    swarm.pass_seconds(45)
    assert swarm.webhooks.told() == ["node h4 raised"]
    assert is_undelivered(swarm)
    swarm.pass_seconds(420)
    assert not is_undelivered(swarm)


def test_a_receiver_that_has_refused_everything_gets_it_in_order(swarm):
    notify(swarm, "--notify-after 5s")
    swarm.webhooks.refused_words = {""}
    swarm.hosts["h4"].power_off()
    swarm.until(lambda: is_undelivered(swarm))
    swarm.switch_on(swarm.hosts["h4"])
    swarm.pass_seconds(100)
    swarm.webhooks.refused_words = set()
    swarm.pass_seconds(70)
    assert swarm.webhooks.told() == ["node h4 raised", "node h4 resolved"]


def test_a_closed_mailbox_and_a_dead_url_cost_the_others_no_message_and_repeat_none(swarm, monkeypatch):
    monkeypatch.setattr("shoal.core.status.notifications.ledger.MAX_UNSENT", 1)
    swarm.shoal("secret create alerts -", "mailto://a\ntgram://b")
    swarm.shoal("swarm update --notify apprise:alerts --notify-after 5s")
    swarm.webhooks.with_closed_mailbox, swarm.webhooks.down = {"mailto://a"}, {"tgram://b"}
    swarm.hosts["h4"].power_off()
    swarm.until(lambda: swarm.webhooks.titles)
    swarm.switch_on(swarm.hosts["h4"])
    swarm.pass_seconds(100)
    assert swarm.webhooks.titles == {"mailto://a": ["node h4 is down", "node h4 is no longer missing"]}
    assert "URL 1 of alerts: a recipient was refused" in swarm.shoal("status", fails=True)
    swarm.webhooks.with_closed_mailbox, swarm.webhooks.down = set(), set()
    swarm.shoal("swarm test-notify")
    assert not is_undelivered(swarm)
