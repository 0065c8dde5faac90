"""What a client's update or rollback makes of a service, with its warnings. The write and its dry run both use this."""

from __future__ import annotations

from shoal.core.data.volumes.reused_data import returning_data
from shoal.core.data.volumes.writers import as_deployed
from shoal.core.deployments.folder_versions import shared_folder_warnings
from shoal.core.deployments.manual_changes import as_changed_by_hand
from shoal.core.deployments.rollback_reach import further_rollback_warnings
from shoal.core.routes.guards_by_hand import check_keeps_guards
from shoal.core.scaling.specs import scaling_warnings
from shoal.manager.control.renewals import is_deployment, kept_image_warnings
from shoal.manager.control.service_images import check_has_image, has_same_image
from shoal.manager.control.service_plans import (
    ROLLBACK_PREVIOUS,
    ServiceUpdate,
    evidence_about,
    rolled_back_to,
    updated_service,
    warnings_of_harm,
    warnings_of_rollback,
    warnings_of_update,
)
from shoal.model.objects import Service
from shoal.model.stacks.effects import Evidence
from shoal.store.view import View


def requested_update(view: View, service: Service, update: ServiceUpdate, now_ns: int) -> tuple[Service, list[str]]:
    """Raises InvalidArgument, Unimplemented."""
    changed = as_deployed(view, updated_service(view, service, update, now_ns), update.deployment_id)
    if not update.is_run:
        changed = as_changed_by_hand(view, service, changed, now_ns)
    if update.rollback == ROLLBACK_PREVIOUS:
        warnings = warnings_of_rollback(service, changed) + warnings_of_harm(view, service, changed, Evidence.WAY_BACK)
        warnings += further_rollback_warnings(view, service, changed.spec)
        warnings += shared_folder_warnings(view, service.spec, changed.spec)
    else:
        warnings = _checked_update(view, service, changed, update)
    return changed, warnings + returning_data(view, changed, now_ns)


def _checked_update(view: View, service: Service, changed: Service, update: ServiceUpdate) -> list[str]:
    if not has_same_image(service.spec, changed.spec):
        check_has_image(view, changed.spec)
    warnings = warnings_of_update(view, service, changed)
    is_from_file = is_deployment(update.spec, update.is_run)
    if is_from_file:
        check_keeps_guards(service.spec, changed.spec)
    warnings += kept_image_warnings(view, service, changed, is_from_file=is_from_file)
    if not update.is_run:
        warnings += warnings_of_harm(view, service, changed, *evidence_about(update.spec))
    return warnings + scaling_warnings(update.spec, service, changed)


def requested_return(view: View, service: Service, spec_version: int, now_ns: int) -> tuple[Service, list[str]]:
    """The return to a revision. Raises NotFound, InvalidArgument."""
    changed = as_changed_by_hand(view, service, rolled_back_to(view, service, spec_version, now_ns), now_ns)
    warnings = warnings_of_harm(view, service, changed, Evidence.WAY_BACK)
    warnings += shared_folder_warnings(view, service.spec, changed.spec)
    return changed, warnings + returning_data(view, changed, now_ns)
