"""The records from which the history takes its incidents (`store/history_entries.py`)."""

from __future__ import annotations

from shoal.model.records import RecordKind
from shoal.model.status.incidents import Absences, Incident

# by the key of the finding, until shortly after its end
INCIDENTS = RecordKind("incident", Incident)
# by the address of a route
REQUEST_INCIDENTS = RecordKind("request-incident", Incident)
# by node id
ABSENCES = RecordKind("absences", Absences)
