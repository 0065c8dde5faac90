"""Decides which writable mounts get the project's files, and compares those with what the nodes have.

If a deployment creates `./site` on a node, that folder is *filled*: it gets the checkout's files now, and their changes
with each later deployment. A folder that was there before may have production's data, so Shoal only says that it
differs, until `x-shoal-files` allows writing to it.
"""

from __future__ import annotations

import posixpath
import secrets
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from shoal.cli.stacks.project_files.folder_content import PATHS_NAMED, content_to_send
from shoal.cli.stacks.project_files.private_files import withheld_files
from shoal.cli.stacks.project_files.scanning import DATABASE, IGNORED, NO_GIT, OMITTED, PRIVATE, Form, Scan
from shoal.cli.stacks.project_files.uploads import TOO_LARGE, MountContent, Upload, deployed_files, shown
from shoal.cli.stacks.state import CurrentStack
from shoal.cli.windows import local_path
from shoal.compose.converting.folders import bind_mounts
from shoal.compose.file_choices import KEY, OMIT, SEND
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.losses.loss import loss_of
from shoal.core.project_files.merging import winner_of
from shoal.core.project_files.signatures import bucket_of, buckets_of, digest_of
from shoal.language.host_paths import is_data_folder, is_within
from shoal.model.base import replace
from shoal.model.containers.project_files import NODE, PROJECT, MountAnswer, MountQuestion, SentFiles, Settlement
from shoal.model.stacks.effects import Effect, Kind
from shoal.model.status.finding import listed

# of a checkout whose folder on the node isn't written to, and which may be a copy of all its data
COMPARED_FILES, COMPARED_BYTES = 5000, 200 << 20
FILES_PER_REQUEST = 3000
# the label of a mount names each of them
MAX_SETTLED_CONFLICTS = 1000


class WritableMounts:
    """Plans the relative mounts of a stack. `new`: the paths that this deployment creates on a node.

    The plan lets the project's version replace a file that both sides have changed, so that needs consent.

    Attributes:
        contents: what the mounts get, by their names in the project.
        conflicts: the versions of files that only the nodes have.
        filled: the paths on the nodes that Shoal keeps up to date from now on.
    """

    def __init__(self, project: Project, stack: Stack, current: CurrentStack, new: Sequence[str]) -> None:
        self.contents: dict[str, MountContent] = {}
        self.conflicts: list[Effect] = []
        self._project, self._stack, self._current = project, stack, current
        self.uploads: list[Upload] = []
        self.filled: list[str] = []
        self.effects: list[Effect] = []
        questions = [
            MountQuestion(source=source, name=name)
            for name, source in stack.relative_folders.items()
            if self._own_path(name) in project.relative_paths and is_data_folder(source)
        ]
        if not questions:
            return
        answers = self._ask(questions)
        for question in questions:
            about_it = [answer for answer in answers if answer.source == question.source]
            self._plan(question, about_it, is_new=question.source in new)

    def _own_path(self, name: str) -> str:
        return posixpath.normpath(posixpath.join(self._project.directory, name))

    def _ask(self, questions: Sequence[MountQuestion]) -> list[MountAnswer]:
        return msgspec.convert(self._current.compare_mounts(msgspec.to_builtins(questions)), list[MountAnswer])

    def _plan(self, question: MountQuestion, answers: list[MountAnswer], is_new: bool) -> None:
        """Plan one mount. `answers`: from the nodes that have its path. The empty path in `choices` is all of it."""
        own = self._own_path(question.name)
        root, choices = Path(local_path(own)), _choices_within(self._stack.file_choices, own)
        deployed = [sent for sent in deployed_files(self._current, question.name) if not sent.is_mounted]
        withheld = withheld_files(self._project, self._stack, (SEND, PROJECT, NODE))
        if root.exists() and any(answer.identity == identity_of(root) for answer in answers):
            self._refuse_present(question, root, withheld, "a node mounts this very folder")
            if not deployed:
                return
        mounted = {Path(local_path(self._own_path(name))).resolve() for name in self._stack.relative_folders}
        self._refuse_present(question, root, mounted.intersection(withheld), "it is mounted from there")
        is_created = is_new and question.source not in self._current.bound_paths()
        is_allowed = question.source in self._stack.filled_paths or choices.get("") in (SEND, PROJECT)
        is_filled = is_created or is_allowed or bool(deployed)
        if is_filled:
            self.filled.append(question.source)
        forced = [path for path, choice in choices.items() if choice not in (NODE, OMIT)]
        scan = Scan(root, Path(local_path(self._project.directory)), Form.WRITABLE, forced, withheld)
        question = replace(question, winners=_winners(choices))
        if not root.exists():
            self._keep_deployed(question, scan, deployed)
        elif is_filled:
            self._fill(question, scan, answers, deployed)
            if any(upload.scan is scan for upload in self.uploads):
                self.contents[question.name] = MountContent(
                    scan.files, forced, question.winners, withheld=scan.withheld
                )
            elif scan.withheld:
                self.contents[question.name] = MountContent(None, withheld=scan.withheld)
        elif choices.get("") != NODE:
            self._compare(question, scan)

    def _refuse_present(self, question: MountQuestion, root: Path, withheld: Iterable[Path], reason: str) -> None:
        """These files are on the node whatever is sent, so the folder's services would get them."""
        folder = root.resolve()
        for file in sorted(file for file in withheld if folder in file.parents and file.exists()):
            name = shown(question.name, file.relative_to(folder).as_posix())
            text = (
                f"{name} can't be kept out of {shown(question.name)}, since {reason}: mount a folder that lacks it, "
                f"or add `{KEY}: {{{name}: {SEND}}}` to the file if the service may have it"
            )
            self._note(Kind.OBSTACLE, question, text)

    def _keep_deployed(self, question: MountQuestion, scan: Scan, deployed: list[SentFiles]) -> None:
        """A clone in which `./dist` was never built must not delete the site."""
        if deployed:
            self.uploads.append(Upload(scan, deployed[0], self._users(question)))
            self.contents[question.name] = MountContent(None)
            text = f"{shown(question.name)} is missing here, so its files stay as they were last deployed"
            self._note(Kind.CAUTION, question, text)

    def _fill(self, question: MountQuestion, scan: Scan, answers: list[MountAnswer], deployed: list[SentFiles]) -> None:
        """Plan the upload for a filled mount, and note what is left out of it or conflicts with a node's files."""
        name = question.name
        if not scan.read():
            text = f"{shown(name)} can't be sent: {TOO_LARGE}; let git ignore its data, and use `shoal volume import`"
            self._note(Kind.OBSTACLE, question, text)
            return
        left_out = {path: why for path, why in scan.left_out.items() if winner_of(path, question.winners) != NODE}
        left_out = {path: why for path, why in left_out.items() if why not in (PRIVATE, OMITTED)}
        if left_out:
            self._note(Kind.CAUTION, question, _left_out_text(name, left_out, scan.repositories))
        if deployed:
            self._protect_repositories(question, scan, scan.repositories & left_out.keys())
        content = content_to_send(self._project, scan, question, deployed)
        files, scan.files = content.files, content.signatures
        if not scan.has_files and not deployed and not self._sends_folders(question, scan, files):
            return
        for text in content.warnings:
            self._note(Kind.CAUTION, question, text)
        # Other nodes may have a copy that a move has left behind. One without a ledger has yet to start a task.
        homes = self._current.nodes_of([service for service, _ in self._users(question)])
        is_news = all(sent.content != files.content for sent in deployed)
        asked = []
        for answer in answers:
            is_in_use = not homes or answer.node in homes
            has_ledger = bool(answer.buckets)
            if is_in_use and (has_ledger or is_news):
                asked.append(answer)
        self._warn_if_emptied(question, asked, is_news=is_news)
        conflicts = self._conflicts(question, scan, asked)
        if conflicts:
            # The content stays the same, so that the next deployment restarts nothing when it drops these choices.
            # Only a node that has this content already needs another, or it would write nothing.
            winners = files.winners | dict.fromkeys(conflicts, PROJECT)
            settlement = Settlement(id=secrets.token_hex(8), lasting_winners=files.winners)
            content_id = files.content if is_news else digest_of(scan.files | winners)
            files = replace(files, winners=winners, settlement=settlement, content=content_id)
        self.uploads.append(Upload(scan, files, self._users(question)))

    def _warn_if_emptied(self, question: MountQuestion, asked: list[MountAnswer], *, is_news: bool) -> None:
        """Only a person knows whether a service has deleted the files on purpose, as an installer does."""
        nodes = [answer.node for answer in asked if answer.is_emptied]
        winner, name = winner_of("", question.winners), shown(question.name)
        if not nodes or winner == NODE or (winner == PROJECT and is_news):
            return
        if winner == PROJECT:
            remedy = "change one of them and deploy"
        else:
            remedy = f"deploy once with `{KEY}: {{{name}: {PROJECT}}}` in the file"
        text = (
            f"{name} on {listed(nodes)} has none of the files that were sent to it; to send them all again, {remedy}; "
            f"{NODE} instead of {PROJECT} ends this warning"
        )
        self._note(Kind.CAUTION, question, text)

    def _conflicts(self, question: MountQuestion, scan: Scan, asked: list[MountAnswer]) -> list[str]:
        """Note and return the paths that both sides have changed. A node names only a few at a time."""
        nodes: dict[str, str] = {}
        while len(nodes) < MAX_SETTLED_CONFLICTS:
            # pretend that the known ones are settled, to be told the next
            rest = replace(question, winners=question.winners | dict.fromkeys(nodes, PROJECT))
            answers = self._differences(rest, scan.files, asked)
            found = {path: answer.node for answer in answers for path in answer.conflicts if path not in nodes}
            if not found:
                break
            nodes |= found
        paths = sorted(nodes)
        if not paths:
            return []
        (service, target), *_ = self._users(question)
        names = [shown(question.name, path) for path in paths]
        theirs = shlex.quote(f"{service}:{posixpath.join(target, paths[0]).rstrip('/')}")
        what = f"node {nodes[paths[0]]}'s version of {listed(names, PATHS_NAMED)}, which the project has changed too"
        remedy = (
            f"see the difference with `shoal cp {theirs} - | tar -xOf - | diff - {shlex.quote(names[0])}`; to keep one "
            f"side for good, add `{KEY}: {{{names[0]}: {PROJECT}}}` or `{{{names[0]}: {NODE}}}` to the file"
        )
        self.conflicts.append(loss_of(what, remedy, Kind.FILES_ARE_DELETED, names))
        return paths

    def _sends_folders(self, question: MountQuestion, scan: Scan, files: SentFiles) -> bool:
        """Decide about a mount without files, for which nothing has been sent so far."""
        with_rights = {*(files.owners or ()), *files.modes}
        if len(scan.files) == 1 and not with_rights:
            # the node creates it as it is
            return False
        choice = _choices_within(self._stack.file_choices, self._own_path(question.name)).get("")
        if question.source not in self._current.bound_paths() or choice in (SEND, PROJECT):
            return True
        # In use already, perhaps by a database, whose owners and modes must stay as they are.
        missing = {path for answer in self._differences(question, scan.files, None) for path in answer.different}
        paths = [shown(question.name, path) for path in sorted(missing | with_rights)]
        if choice != NODE and paths:
            name = shown(question.name)
            text = (
                f"the node's {name} is in use, and may lack the folders, owners or modes of "
                f"{listed(paths, PATHS_NAMED)}; to send them, add `{KEY}: {{{name}: {SEND}}}` to the file; "
                f"{NODE} instead of {SEND} ends this warning"
            )
            self._note(Kind.CAUTION, question, text)
        return False

    def _protect_repositories(self, question: MountQuestion, scan: Scan, paths: set[str]) -> None:
        """The node would delete the files that it once got, and so break a repository to which people have pushed."""
        if not paths:
            return
        buckets = buckets_of(scan.files)
        for path in sorted(paths):
            head = posixpath.join(path, "HEAD")
            number = bucket_of(head)
            answers = self._ask([replace(question, buckets=(number,), files=buckets[number])])
            if any(head in answer.different for answer in answers):
                name = shown(question.name, path)
                text = (
                    f"{name} is a git repository, which is no longer sent unasked, and its node would delete it; add "
                    f"`{KEY}: {{{name}: {SEND}}}` to the file, or {NODE} instead of {SEND} to leave it as it is there"
                )
                self._note(Kind.OBSTACLE, question, text)

    def _compare(self, question: MountQuestion, scan: Scan) -> None:
        """Say that the project's files don't reach a folder which Shoal hasn't created."""
        scan.read_first(COMPARED_FILES, COMPARED_BYTES)
        name = shown(question.name)
        files = {path: text for path, text in scan.files.items() if path not in scan.left_out and scan.has_files}
        answers = self._differences(question, files, None)
        different = sorted({shown(question.name, path) for answer in answers for path in answer.different})
        if different:
            verb = "differs" if len(different) == 1 else "differ"
            what = f"{listed(different, PATHS_NAMED)} {verb} from {question.source}"
        elif IGNORED in scan.left_out.values() and not files:
            what = f"git ignores the files of {name}, and they may differ from {question.source}"
        else:
            return
        text = (
            f"{what} on its node, to which Shoal doesn't write; to send your files, add `{KEY}: {{{name}: {SEND}}}` "
            f"to the file; if they are only for development, write {NODE} instead of {SEND}"
        )
        self._note(Kind.CAUTION, question, text)

    def _differences(
        self, question: MountQuestion, files: Mapping[str, str], known: list[MountAnswer] | None
    ) -> Iterator[MountAnswer]:
        """Yield what nodes say about the files that they may not have got yet.

        `known`: the first answers of the nodes that count, whose digests show which buckets of files they have already.
        With None, all nodes are asked about all files.
        """
        buckets = buckets_of(files)
        due = [number for number, bucket in enumerate(buckets) if _is_due(number, bucket, known)]
        buckets_per_request = max(FILES_PER_REQUEST * len(buckets) // max(len(files), 1), 1)
        for start in range(0, len(due), buckets_per_request):
            numbers = due[start : start + buckets_per_request]
            some = {path: text for number in numbers for path, text in buckets[number].items()}
            answers = self._ask([replace(question, buckets=tuple(numbers), files=some)])
            for answer in answers:
                if known is None or any(answer.node == first.node for first in known):
                    yield answer

    def _users(self, question: MountQuestion) -> list[tuple[str, str]]:
        """Return the services that have a mount, each with its target."""
        mounts = ((name, mount) for name, spec in self._stack.services.items() for mount in bind_mounts(spec))
        return [(name, mount["Target"]) for name, mount in mounts if mount["Source"] == question.source]

    def _note(self, kind: Kind, question: MountQuestion, text: str) -> None:
        service, path = self._users(question)[0][0], self._own_path(question.name)
        self.effects.append(Effect(kind=kind, text=text, name=service, topic="mount", detail=path))


def _is_due(number: int, bucket: Mapping[str, str], known: list[MountAnswer] | None) -> bool:
    """Whether a bucket of files must be compared with some node's."""
    if known is None:
        return bool(bucket)
    for answer in known:
        if answer.buckets:
            if answer.buckets[number] != digest_of(bucket):
                return True
        elif bucket:
            return True  # without a ledger, the node may lack any file
    return False


def identity_of(root: Path) -> str:
    status = root.stat()
    return f"{status.st_dev}:{status.st_ino}:{status.st_ctime_ns}"


def _choices_within(choices: Mapping[str, str], folder: str) -> dict[str, str]:
    """Return the choices by their paths in a folder. One for a folder above counts for all of it."""
    related = sorted(path for path in choices if is_within(path, folder) or is_within(folder, path))
    return {path[len(folder) + 1 :]: choices[path] for path in related}


def _winners(choices: Mapping[str, str]) -> dict[str, str]:
    """An omitted path has no winner, so that a node deletes it even from a folder in which the node wins."""
    winners = {path: choice for path, choice in choices.items() if choice not in (SEND, OMIT)}
    omitted = [path for path, choice in choices.items() if choice == OMIT and winner_of(path, winners) == NODE]
    return winners | dict.fromkeys(omitted, "")


def _left_out_text(name: str, left_out: Mapping[str, str], repositories: set[str]) -> str:
    by_reason: dict[str, list[str]] = {}
    for path, why in left_out.items():
        by_reason.setdefault(why, []).append(shown(name, path))
    parts = [f"{listed(paths, PATHS_NAMED)} ({why})" for why, paths in by_reason.items()]
    ways = []
    ignored = by_reason.get(IGNORED) or by_reason.get(NO_GIT)
    if ignored:
        to_name = ignored[0] if len(ignored) == 1 else shown(name)
        ways.append(f"`{KEY}: {{{to_name}: {SEND}}}` in the file sends it")
    named = sorted(repositories & left_out.keys())
    if named:
        ways.append(f"`{KEY}: {{{shown(name, named[0])}: {SEND}}}` sends a repository")
    if DATABASE in by_reason:
        ways.append("`shoal volume import` brings a database")
    return "; ".join([f"not sent: {', '.join(parts)}", *ways, f"`{KEY}: {{PATH: {NODE}}}` ends this warning"])
