"""A node lets the project win a settled conflict only once."""

from shoal.core.project_files.merging import Ledger, settlements_after, winners_for
from shoal.model.containers.project_files import NODE, PROJECT, SentFiles, Settlement


def test_a_settlement_is_applied_once():
    lasting = {"a": NODE}
    plain = SentFiles(name="app", content="1", winners=lasting)
    settlement = Settlement(id="first", lasting_winners=lasting)
    settled = SentFiles(name="app", content="2", winners=lasting | {"b": PROJECT}, settlement=settlement)
    assert winners_for(Ledger(), settled) == settled.winners
    ledger = Ledger(settlements=settlements_after(Ledger(), settled))
    for files in (plain, settled):
        assert (winners_for(ledger, files), settlements_after(ledger, files)) == (lasting, ("first",))
