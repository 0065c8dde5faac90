"""The third step of a deployment: shows its effects and warnings, and gets consent to the harmful ones."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import click

from shoal.cli.deployments.effects.consent import Consent
from shoal.cli.deployments.effects.output import print_summary
from shoal.cli.deployments.plan import Plan
from shoal.cli.stacks.warnings import is_new, print_warning_lines
from shoal.errors import InvalidArgument
from shoal.model.deployments import Remark
from shoal.model.stacks.effects import Effect

NOT_DEPLOYED = "nothing was deployed"


def ask(plan: Plan) -> None:
    """Raises InvalidArgument if there are obstacles, or there is no consent."""
    _warn_of_news(plan)
    if refusals := plan.refusals():
        raise InvalidArgument("\n".join([f"{NOT_DEPLOYED}:", *refusals]))
    print_summary(plan.draft.desired.name, plan.effects)
    for warning in plan.answer.warnings:
        click.echo(warning, err=True)
    obtain_consent(plan.draft.request.consent, plan.effects)
    plan.logins.announce()
    # nodes may be added or labelled later, so these tasks just wait
    warn(plan, plan.findings.shortages)
    for path, where in plan.findings.folders:
        click.echo(f"Creating {plan.kind_of(path)} {path} on {where}")
    for notice in plan.findings.notices:
        click.echo(notice)


def obtain_consent(consent: Consent, effects: Sequence[Effect]) -> None:
    consent.obtain(effects, "Deploy anyway?", NOT_DEPLOYED)


def warn(plan: Plan, remarks: Iterable[Remark]) -> None:
    print_warning_lines(plan.lines(remarks))


def _warn_of_news(plan: Plan) -> None:
    draft, live = plan.draft, plan.draft.current.live
    warn(plan, (remark for remark in plan.findings.warnings if is_new(remark.sentence, live)))
    if not all(is_new(warning, live) for warning in draft.lasting_warnings):
        click.echo(f"Some earlier remarks still hold; `shoal stack plan {draft.desired.name}` shows them.", err=True)
