"""Describes a slot's service to a node that starts it on scratch data, to load a dump or to rehearse a restore."""

from __future__ import annotations

from shoal.core.confinement import Confinement
from shoal.core.data.backups.settings import CHECK_FILES, CHECK_HEALTH
from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import subjects
from shoal.core.images.pins import images_that_ran
from shoal.core.services.payload_versions import at_version
from shoal.core.services.stack import follows_compose
from shoal.core.tasks.identity import host_name_after, predecessor
from shoal.errors import Conflict
from shoal.model.base import replace
from shoal.model.objects import Config, Secret, Task
from shoal.model.volumes import calls
from shoal.store.view import View


def subject_of(view: View, key: str) -> Subject:
    """Return what is backed up under a key. Raises Conflict."""
    # the loop for backups reports the errors of other services
    subject = next((each for each in subjects(view, Confinement()) if each.key == key), None)
    if subject is None:
        raise Conflict("it is no longer backed up")
    return subject


def trial_service(view: View, subject: Subject, task_id: str) -> calls.TrialService:
    """Return what the next task of a slot would get."""
    service, settings = subject.service, subject.settings
    assert service is not None, "the swarm's state has no image"
    revision, container = view.revision(service.id, service.spec_version), service.spec.task_template.container_spec
    assert revision is not None, "the current revision is always stored"
    assert container is not None, "a validated spec has one"
    images = images_that_ran(service.spec, view.tasks_of_service(service.id), view.revision_of)
    secrets = (at_version(view.get(Secret, each.secret_id), each.version) for each in container.secrets)
    configs = (at_version(view.get(Config, each.config_id), each.version) for each in container.configs)
    task = Task(
        id=task_id, service_id=service.id, spec_version=service.spec_version, slot=subject.slot, known_images=images
    )
    if follows_compose(view, service.spec):
        task = replace(task, hostname=host_name_after(predecessor(view, task), task, service.spec))
    return calls.TrialService(
        task=task,
        revision=revision,
        secrets=tuple(filter(None, secrets)),
        configs=tuple(filter(None, configs)),
        load_command=settings.load_command,
        check_command="" if settings.check in (CHECK_HEALTH, CHECK_FILES) else settings.check,
    )
