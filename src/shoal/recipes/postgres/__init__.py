"""The program inside the services of `provider: {type: postgres}`. It needs only Python's standard library.

A *history* is one line of data, with a directory, a pgBackRest stanza and a Patroni scope of its own. Every restore,
import and upgrade makes a new history beside the present one, archives it, and only then switches to it. So nothing
ever writes to the archive that it came from, and a failure leaves the present history serving.

The members' spec doesn't say which data they serve. The file's *wish* is in two jobs: `checking.py` refuses it before
the members are touched, and `applying.py` has a member carry it out (`steps.py` decides, `changes.py` acts).
"""
