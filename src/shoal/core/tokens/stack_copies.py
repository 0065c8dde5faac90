"""What a token needs to copy a stack's data: all that a deployment of both stacks with that data would. Pure."""

from __future__ import annotations

from shoal.core.data.stack_copies.pairs import services_of
from shoal.core.data.stack_copies.plan import CopyPlan
from shoal.core.services.data_sources import is_folder
from shoal.core.tokens.admission import Admission, AdmissionView
from shoal.core.tokens.missing_rights import Need, Refused
from shoal.core.tokens.scope import TokenScope
from shoal.errors import Forbidden


def check_stacks(view: AdmissionView, scope: TokenScope, source: str, target: str) -> None:
    """Comes before the plan, whose errors would describe the stacks. Raises Refused."""
    needs = [Need(f"stack {each[:64]}", "stack", each[:64]) for each in (source, target) if not scope.covers(each)]
    admission = Admission(view, scope.token)
    for service in () if needs else (*services_of(view, source), *services_of(view, target)):
        unmet = admission.unmet_needs(service.spec)
        needs += (need._replace(field=f"service {service.spec.name}: {need.field}") for need in unmet)
    if needs:
        raise Refused(f"token {scope.token.name} must be able to deploy both stacks", needs)


def check_plan(scope: TokenScope, plan: CopyPlan, target: str) -> None:
    """Raises Forbidden."""
    if plan.is_protected:
        raise Forbidden(
            f"{target} has backups and is no preview, so only an administrator may replace its data: check the order "
            "of the names, or deploy it with the label shoal.preview or shoal.backup.skip on its services with data"
        )
    needs = []
    for name in (pair.name for pair in plan.pairs):
        kind = "bind" if is_folder(name) else "volume"
        if not scope.is_granted(kind, name) and not (kind == "volume" and scope.owns_name(name)):
            needs.append(Need(name, kind, name))
    if needs:
        raise Refused(f"token {scope.token.name} is not enough", needs)
