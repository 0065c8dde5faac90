"""The third step of a deployment: shows its effects and warnings, and gets consent to the harmful ones."""

from __future__ import annotations

from collections.abc import Sequence

import click

from shoal.cli.deployments.effects.consent import Consent
from shoal.cli.deployments.plan import Plan
from shoal.model.stacks.effects import Effect

NOT_DEPLOYED = "nothing was deployed"


def ask(plan: Plan) -> None:
    """Raises InvalidArgument if there are obstacles, or there is no consent."""
    consent = plan.draft.request.consent
    obtain_consent(consent, plan.effects)
    plan.logins.announce()
    # nodes may be added or labelled later, so these tasks just wait
    consent.report.show(plan.draft.as_shown(plan.findings.shortages))
    for path, where in plan.findings.folders:
        click.echo(f"Creating {plan.kind_of(path)} {path} on {where}")
    for notice in plan.findings.notices:
        click.echo(notice)


def obtain_consent(consent: Consent, effects: Sequence[Effect]) -> None:
    consent.obtain(effects, "Deploy anyway?", NOT_DEPLOYED)
