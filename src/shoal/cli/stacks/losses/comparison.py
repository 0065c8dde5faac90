"""The one step that compares a checkout with the live release, for plans and deployments alike.

Ann has deployed with a `.env` and a key that git ignores. Bob's fresh clone has neither, and would take both from
production without an error. So each deployment stores where its files and variables came from (`sources`), and the next
one looks for what it lacks of them (`losses`). The rules are in `core/losses`.
"""

from __future__ import annotations

import os
import posixpath
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path

from shoal.cli.stacks.git.checkout import origin_of, paths_of, pathspecs, read_checkout, resolved
from shoal.cli.stacks.losses.git_history import (
    checkout_id,
    committed_since,
    read_history,
    renamed_since,
    sender_id,
)
from shoal.cli.stacks.losses.git_hotfixes import read_recent_commits
from shoal.cli.stacks.losses.git_project import project_losses, read_identity
from shoal.cli.stacks.losses.local_files import (
    files_of_contexts,
    files_of_mount,
    files_of_settings,
    names_in_project,
    on_disk,
)
from shoal.cli.stacks.losses.local_variables import (
    committed_variables,
    meant_without_value,
    payload_sources,
    read_variables,
    variables_by_file,
    variables_without_value,
)
from shoal.cli.stacks.losses.unused_variables import unused_variables
from shoal.cli.stacks.losses.value_origins import CheckoutFacts, origins_by_key
from shoal.cli.stacks.options import ProjectSelection
from shoal.cli.stacks.project_files.read_only import deployed_secrets
from shoal.cli.stacks.project_files.uploads import MountContent
from shoal.cli.stacks.state import CurrentStack
from shoal.cli.windows import posix_path
from shoal.compose.builds import ImageBuild
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.converting.folders import bind_mounts
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.losses import files, inputs
from shoal.core.losses.commits import ancestors_to_store, commit_losses
from shoal.core.losses.contexts import context_losses
from shoal.core.losses.hotfixes import shared_commit_to_store
from shoal.core.losses.listings import FileChanges, file_changes, project_path
from shoal.core.losses.moved_mounts import files_before_move
from shoal.core.losses.storing import is_worth_recording, within_limits
from shoal.core.losses.variables import LocalVariables, dropped_by_job, lacking_variables, variable_losses
from shoal.language.file_archive import PROJECT_FILE_LABEL
from shoal.lib.user_text import lenient_text
from shoal.model.containers.project_files import sent_files
from shoal.model.containers.release_sources import ReleaseSources, SourceFiles
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import CI_SENDER, Effect, ValueOrigins
from shoal.model.stacks.projects import ProjectIdentity


class ReleaseComparison:
    """Reads a checkout once.

    Args:
        selection: the files and profiles that the command names.
        project: as loaded.
        stack: as the files describe it.
        current: what the swarm has of it.
        live: its last deployment that wasn't undone.
        mounts: what is sent, by the names of the mounts in the project.
        builds: of this deployment.
        pruned: the services that it removes.
    """

    def __init__(
        self,
        selection: ProjectSelection,
        project: Project,
        stack: Stack,
        current: CurrentStack,
        live: LiveRelease,
        mounts: Mapping[str, MountContent],
        builds: Sequence[ImageBuild],
        pruned: Collection[str],
    ) -> None:
        self._project, self._stack, self._current, self.live = project, stack, current, live
        self._deployed = live.sources or ReleaseSources()
        self._checkout = read_checkout(project.directory, paths_of(project))
        self._origin = origin_of(project, self._checkout)
        self._history = read_history(project, live)
        variables = read_variables(
            project,
            stack,
            current,
            builds,
            lambda names: unused_variables(selection, project.stored, stack.name, names & set(live.inputs)),
        )
        # without git, nothing shows that it is another commit
        is_same_commit = not live.commit or self._checkout.commit in ("", live.commit)
        self._relation = files.Comparison(live, sender_id(project), is_same_commit)

        named_files = selection.env_files or _split(os.environ.get("COMPOSE_ENV_FILES", ""))
        self._env_files = tuple(map(self._name_of, named_files))
        self._profiles = tuple(selection.profiles or _split(project.variables.get("COMPOSE_PROFILES", "")))
        self._read_files = [self._name_of(path) for path in project.files if path != "-"]
        self._variables = variables._replace(own=self._own_variables(variables))
        self._replaced_files = set(map(self._name_of, project.replaced_files))
        # from here on, the live release's files have the names that they have in this checkout
        self.live = inputs.with_renamed_files(live, self._new_names())
        self._deployed = self.live.sources or ReleaseSources()
        payload_files = map(self._name_of, payload_sources(project, "file"))
        self._settings = files_of_settings(project, {*self._read_files, *payload_files})
        if project.stored is not None:
            # `_left_out_env_files` judges the named ones
            env_files = self._replaced_files.union(self._deployed.env_files)
            self._settings = self._settings._replace(given_up=env_files - self._settings.files.digests.keys())
        settings = {*self._settings.files.digests, *self._settings.given_up}
        self._contexts = files_of_contexts(project, builds, self._deployed.contexts, settings)
        # a service that is neither in the files nor pruned keeps what it mounts
        left_services = current.by_kind["service"].keys() - stack.services.keys() - set(pruned)
        self._kept_mounts = deployed_mount_names(current, left_services)
        self._kept_mounts.update(name for name, content in mounts.items() if content.signatures is None)
        self._deployed_mounts = self._deployed.mounts | self._moved_mounts(mounts)
        self._mounts = {
            name: files_of_mount(project, name, content, self._deployed_mounts.get(name, SourceFiles()))
            for name, content in mounts.items()
            if content.signatures is not None
        }
        self._emptied_mounts = [name for name, content in mounts.items() if content.is_emptied]
        with_files = {name for name, deployed in self._deployed.mounts.items() if deployed.digests}
        self._unsent_mounts = with_files - mounts.keys()

    @cached_property
    def identity(self) -> ProjectIdentity:
        return read_identity(self._project, self._checkout, self._history)

    def _moved_mounts(self, mounts: Mapping[str, MountContent]) -> dict[str, SourceFiles]:
        """Return the deployed files of the mounts that have only got another name, by their new names."""
        deployed, found = self._deployed.mounts, {}
        retired = {name: deployed[name] for name in deployed.keys() - mounts.keys() - self._kept_mounts}
        for name in mounts.keys() - deployed.keys():
            paths = [project_path(name, path) for path in mounts[name].signatures or ()]
            before = files_before_move(name, paths, retired)
            if before is not None:
                found[name] = before
        return found

    def _missing_mounts(self) -> list[str]:
        """Return those that had files, are gone from the disk, and have no list here to be compared with."""
        # other clients record no files
        unrecorded = [name for name in self._emptied_mounts if name not in self._deployed.mounts]
        # a single file that is missing here is looked for on the nodes
        mounted = {mount["Source"] for spec in self._stack.services.values() for mount in bind_mounts(spec)}
        left_to_nodes = self._unsent_mounts.intersection(map(self._name_of, mounted))
        return sorted({*unrecorded, *(name for name in left_to_nodes if not on_disk(self._project, name).exists())})

    def _name_of(self, path: str) -> str:
        """Return the name in the project of a path from the command line."""
        absolute = posixpath.join(posix_path(str(Path.cwd())), posix_path(os.path.expanduser(path)))  # noqa: PTH111
        name = posixpath.relpath(absolute, self._project.directory)
        folder, project_folder = resolved(posixpath.dirname(absolute)), resolved(self._project.directory)
        if name.startswith("../") and folder.is_relative_to(project_folder):
            # `$PWD/.env` may lead through a link to the project
            return (folder.relative_to(project_folder) / posixpath.basename(absolute)).as_posix()
        return name

    def _new_names(self) -> dict[str, str]:
        """Return the new names of live files that a commit has renamed, unless this command reads them."""
        named = {*self.live.origin.files, *self._deployed.env_files}.intersection(self._deployed.committed_files)
        gone = named - self._on_disk(named)
        if not gone:
            return {}
        renamed = renamed_since(self._project, self.live.commit)
        return {old: new for old, new in renamed.items() if old in gone and new not in self._read_files}

    def losses(self, *, is_stack_named: bool) -> list[Effect]:
        """Return the losses that need no plan of the manager."""
        live = self.live
        if of_project := [
            *project_losses(self._project, self.identity, self._stack, live, is_stack_named=is_stack_named)
        ]:
            return of_project
        present, is_same_sender = self._on_disk(live.origin.files), self._relation.is_same_sender
        found = [*inputs.compose_file_losses(live, self._origin, present, is_same_sender=is_same_sender)]
        env_files = self._left_out_env_files()
        if env_files and not self._takes_all_from_environment():
            found.append(inputs.env_file_loss(live, env_files))
        found += inputs.order_losses(live, self._origin, self._env_files)
        inactive_but_deployed = {}
        for key, profiles in self._project.inactive_services.items():
            name = scoped_name(self._stack.name, key)
            if name in self._current.by_kind["service"]:
                inactive_but_deployed[name] = profiles
        found += inputs.profile_losses(live, inactive_but_deployed)
        found += variable_losses(live, self._lacking_variables(), are_stored=self._project.stored is not None)
        found += self._file_losses()
        found += commit_losses(live, self._history, is_job=self._relation.sender == CI_SENDER)
        return found

    def _own_variables(self, variables: LocalVariables) -> set[str]:
        """Return those that this sender may leave without a value."""
        has_env_file = bool(self._env_files) or ".env" in self._read_files
        own = set(meant_without_value(self._project))
        if self._relation.is_own and has_env_file:
            own.update(self._deployed.variables_from_files)
        if self._relation.is_same_sender and self._relation.sender == CI_SENDER:
            own |= dropped_by_job(self.live, variables)
        return own

    def _lacking_variables(self) -> set[str]:
        return lacking_variables(self.live, self._variables, reads_committed_files=not self._lacks_committed_settings())

    def origins(self) -> ValueOrigins:
        project, deployed, committed = self._project, self._deployed, self._committed_settings()
        has_git = self._settings.git_ids is not None
        overrides = [name for name in project.chosen_files if has_git and name not in (self._settings.git_ids or ())]
        facts = CheckoutFacts(
            committed_variables=committed_variables(project, self._read_files, committed),
            judged_variables={*deployed.variables_without_value, *self.live.inputs}.difference(project.inputs.given),
            local_payloads=[path for path in payload_sources(project, "file") if self._name_of(path) not in committed],
            local_env_files=self._local_env_files(),
            local_compose_files=[
                lenient_text(on_disk(project, name).read_bytes()) for name in self._on_disk(overrides)
            ],
            deployed_from_files=deployed.variables_by_file,
        )
        sender = self._relation.sender
        is_clone = sender == checkout_id(project)
        return ValueOrigins(sender=sender, is_clone=is_clone, by_key=origins_by_key(project, self._stack, facts))

    def _committed_settings(self) -> set[str]:
        return set(self._settings.git_ids or ()) - self._settings.files.edits.keys()

    def _local_env_files(self) -> dict[str, str]:
        texts, committed = self._project.inputs.env_file_texts, self._committed_settings()
        return {path: text for path, text in texts.items() if path.removeprefix("./") not in committed}

    def _on_disk(self, names: Iterable[str]) -> set[str]:
        return {name for name in names if on_disk(self._project, name).is_file()}

    def _lacks_committed_settings(self) -> bool:
        """A copy by `cp *` has no `.env`, although no commit has removed it."""
        committed = set(self._deployed.committed_files)
        is_replaced = not committed.isdisjoint(self._replaced_files)
        return is_replaced or (self._relation.is_same_commit and self._on_disk(committed) != committed)

    def _left_out_env_files(self) -> list[str]:
        # `--env-file .env` only names the default
        read = self._env_files or [name for name in self._read_files if name == ".env"]
        return inputs.left_out_env_files(self.live, read, self._on_disk(self._deployed.env_files))

    def _takes_all_from_environment(self) -> bool:
        """With its values in the environment or the swarm, CI needs none of the files in which a person has them."""
        variables = {name for name in self._project.inputs.given if "/" not in name} - {"COMPOSE_PROJECT_NAME"}
        lacks_none = not lacking_variables(self.live, self._variables, reads_committed_files=False)
        return lacks_none and variables <= {*os.environ, *self._project.names_from_stored}

    def _file_losses(self) -> Iterator[Effect]:
        """Compare each mount, each build context and the settings: `before` is what is live, `here` this checkout."""
        deployed, live = self._deployed, self.live
        nothing = SourceFiles()
        mounts = [(name, self._deployed_mounts.get(name, nothing), here) for name, here in self._mounts.items()]
        contexts = [(deployed.contexts.get(name, nothing), here) for name, here in self._contexts.items()]
        pairs = [*((before, here) for _, before, here in mounts), *contexts, (deployed.settings, self._settings)]
        comparison = self._relation
        if any(before.ignored or before.untracked or before.edits for before, _ in pairs):
            comparison = comparison._replace(committed_since=committed_since(self._project, live.commit))
        unfetched, edits, replaced = dict[str, str](), set[str](), set[str]()
        for before, here in pairs:
            unfetched |= files.unfetched_files(before, here)
            for path in files.undone_edits(before, here, comparison):
                (replaced if files.is_edited_otherwise(path, before, here, comparison) else edits).add(path)
        yield from files.unfetched_losses(unfetched)
        for before, here in contexts:
            yield from context_losses(before, here, comparison)
        for name, before, here in mounts:
            yield from files.mount_losses(name, before, here, comparison)
        for name in self._missing_mounts():
            yield files.missing_mount_loss(name, live)
        if edits:
            yield files.edit_loss(edits, live)
        if replaced - edits:
            yield files.replaced_edits(replaced - edits, live)

    def file_changes(self) -> dict[str, FileChanges]:
        """Return the changed files of each mount whose deployed files are known."""
        changes = {}
        for name, here in self._mounts.items():
            if name in self._deployed.mounts:
                changes[name] = file_changes(self._deployed.mounts[name].digests, here.files.digests)
        return changes

    def sources(self) -> ReleaseSources:
        """Return what is stored with this deployment, for the comparison of the next one."""
        project, deployed = self._project, self._deployed
        committed, folder = self._committed_settings(), resolved(project.directory)
        stands_in_for_files = bool(self._left_out_env_files()) and self._takes_all_from_environment()
        env_files = inputs.env_files_to_store(self.live, self._env_files, self._on_disk(deployed.env_files))
        # what isn't sent or built this time stays in production as it is
        kept_mounts = {name: deployed.mounts[name] for name in self._kept_mounts if name in deployed.mounts}
        named = names_in_project(project)
        kept_contexts = {name: before for name, before in deployed.contexts.items() if name in named}
        committed_files = set(self._settings.git_ids or ())
        from_commit = committed_variables(project, self._read_files, committed)
        if self._settings.git_ids is None:
            # a job without git must not make the next commit that removes one of these look like a loss
            committed_files = set(deployed.committed_files)
            in_those_files = committed_variables(project, self._read_files, committed_files)
            from_commit = tuple(name for name in in_those_files if name in deployed.committed_variables)
        sources = ReleaseSources(
            sender=self._relation.sender,
            committed_at_seconds=self._history.committed_at_seconds,
            tree=next(iter(self._history.trees), ""),
            project_commit=self._history.project_commit,
            ancestors=ancestors_to_store(self.live, self._history),
            recent_commits=read_recent_commits(folder, pathspecs(folder, paths_of(project))),
            shared_commit=shared_commit_to_store(self.live, self._history),
            branch=self._history.branch,
            env_files=deployed.env_files if stands_in_for_files else tuple(env_files),
            profiles=self._profiles,
            committed_files=tuple(sorted(committed_files.intersection(self._read_files))),
            committed_variables=from_commit,
            variables_at_default=tuple(sorted(project.inputs.given_as_default)),
            variables_without_value=variables_without_value(project, self._stack),
            variables_from_files=tuple(sorted(project.inputs.given - os.environ.keys())),
            variables_by_file=variables_by_file(self._stack, self._local_env_files()),
            mounts=kept_mounts | {name: here.files for name, here in self._mounts.items()},
            contexts=kept_contexts | {name: here.files for name, here in self._contexts.items()},
            settings=self._settings.files,
            leaves_ignored_files_out=True,
        )
        return within_limits(sources)

    def is_news(self, sources: ReleaseSources) -> bool:
        """Whether the next comparison needs a record of this deployment, even if no service changes."""
        return is_worth_recording(self.live, sources, self._origin)


def _split(text: str) -> list[str]:
    return [word.strip() for word in text.split(",") if word.strip()]


def deployed_mount_names(current: CurrentStack, services: Iterable[str]) -> set[str]:
    """Return the names in the project of what these deployed services mount."""
    names = set[str]()
    for service in services:
        container = current.by_kind["service"][service]["Spec"]["TaskTemplate"]["ContainerSpec"]
        names.update(files.name for files in sent_files(container.get("Labels") or {}).values())
        for reference in deployed_secrets(current, service):
            secret = current.by_kind["secret"].get(reference["SecretName"])
            labels = (secret["Spec"].get("Labels") or {}) if secret else {}
            if PROJECT_FILE_LABEL in labels:
                names.add(labels[PROJECT_FILE_LABEL])
    return names
