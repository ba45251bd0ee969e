"""Defines how a file in /etc/pve is declared, and applies cluster-wide changes to all declared files.

Each package lists its files in its module ``cluster_files``::

    FILES = (
        ClusterFile("jobs.cfg", check=problems, lists=(Listed("/cluster/backup", "id"),), report=str),
        ClusterFile("firewall/{vmid}.fw"),
    )

``server/cluster_files.py`` joins these lists. Renaming a node, removing a node, destroying a guest, checking
hand edits and the node's report know no other files. To change a file, use ``store/edits.py``.

**How to add a file in /etc/pve**

1. Add a ``ClusterFile`` to your package's ``FILES``, as in ``ha/cluster_files.py``. Any unit test fails in
   which Kvorum writes an undeclared file. A new package also joins ``server/cluster_files.py``.
2. If the file names nodes or guests, give it ``rename_node``, ``remove_node`` and ``remove_guest``.
   ``NodeOptions`` does this for nodes in a section file. A file with ``{node}`` or ``{vmid}`` in its path
   follows that node or guest without such functions.
3. If people edit the file, give it a ``check`` (``core/entry_checks.py``), and list its path in
   ``server/cluster_files.py``.

   - ``keys_of`` (``api/declaration/file_entries.py``) takes the keys from an API method's parameters.
   - Name the API's lists of its entries in ``lists``, and declare their rows as ``Marked``.
   - If other files name its entries, give it ``defines``.
   - Read booleans with ``Section.flag``, and add options that may contain `` #`` to ``core/comments.py``.
   - Declare keys that switch off or protect something in ``Guards``, and parse the file with it.

4. To show the file in the node's report, give it a ``report``.
5. Change the file with ``edit_file`` or ``edit_files``, and pass on the caller's ``digest``. They call your
   function again after a conflict, so look up and check the entry inside that function.
6. Run ``tests/unit/server/test_cluster_files.py``, and ``test_mistyped_files.py`` beside it. They fail if
   they need an example or a sample of the file, and say where it belongs.
"""

from __future__ import annotations

import functools
import json
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module

from kvorum.core.entry_checks import Known, Named
from kvorum.core.guest_types import GuestType
from kvorum.core.sections import Problem, Section, SectionFile
from kvorum.store.api import Rename, Store
from kvorum.store.edits import Edit, Runner

_NODE_FOLDER = "nodes/{node}/"


@dataclass(frozen=True, slots=True)
class RemovedNode:
    """A node that is being removed from the cluster."""

    name: str
    addresses: Collection[str]
    joined: bool
    """Whether the node finished its join. Otherwise it may try again."""
    edit: Edit
    """The removal's transaction, for changes to further files."""
    notes: list[str] = field(default_factory=list)
    """Collects a sentence for each setting that the administrator loses."""


@dataclass(frozen=True, slots=True)
class RemovedGuest:
    """A guest that is being destroyed, or removed together with its node."""

    vmid: int
    purge: bool
    """Whether the guest also leaves the backup jobs."""
    with_node: bool = False
    """Whether the guest goes because its node is removed. Its replicas may then be its last copies."""


@dataclass(frozen=True, slots=True)
class Listed:
    """An API method whose rows are the entries of a file. A row with an error gets ``kvorum-trouble``."""

    path: str
    name: str
    """The field with the entry's name."""
    prefix: str = ""
    """What ``Problem.entry`` has before that name, in a file with several kinds of entries."""
    error: str = ""
    """The field that gets the error of an entry without effect, if the rows have a state."""
    failures: str = ""
    """The field that counts failures. It is at least 1 beside that error, because monitors read only this."""


@dataclass(frozen=True, slots=True)
class Carried:
    """Takes some of a node's settings into the cluster that it joins. The join drops all other files."""

    pack: Callable[[Store], str]
    """Returns a text for the join's journal, or "" if there is nothing to take along."""
    unpack: Callable[[Edit, str], None]
    """Adds that text's settings to the cluster's files. It may be repeated after a crash."""


@dataclass(frozen=True, slots=True)
class ClusterFile:
    """Declares one file, or one family of files. Each function gets the text of an existing file.

    The functions must accept any text, because people edit the files. They change only the lines concerned.
    """

    path: str
    """The path below /etc/pve. ``{node}``, ``{vmid}`` and ``{name}`` each stand for a part of a name.

    A file with ``{node}`` in its path is renamed and deleted with that node. A file with ``{vmid}`` is
    deleted with that guest.
    """
    check: Callable[[str, Known], Iterable[Problem]] | None = None
    """Returns the errors in a hand-edited file (see ``core/entry_checks.py``). They must quote no secret.

    The errors appear in the logs when the file is saved, in the list of problems, and in ``lists``.
    """
    run: Runner | None = None
    """Runs a slow ``check`` in a thread. That check may only ask for other files' texts."""
    lists: tuple[Listed, ...] = ()
    defines: Mapping[Named, Callable[[str | None], Iterable[str]]] = field(default_factory=dict)
    """Returns the names of the objects in this file, for other files' checks. A missing file is ``None``."""
    report: Callable[[str], str] | None = None
    """Returns the text for the node's report, without secrets. ``str`` shows the whole file.

    If the file also has a ``check``, the list of changes compares these texts.
    """
    rename_node: Callable[[str, str, str], str] | None = None
    """Returns the text with a node's new name. The further arguments are the old and the new name."""
    remove_node: Callable[[str, RemovedNode], str | None] | None = None
    """Returns the text without a node, or ``None`` to delete the file."""
    remove_guest: Callable[[str, RemovedGuest], str] | None = None
    """Returns the text without a guest. The next guest with that id must inherit nothing."""
    remove_user: Callable[[str, str], str] | None = None
    """Returns the text without a user, whose id is the second argument."""
    refuses_join: str = ""
    """Says why a node that has this file must not join a cluster, which would drop the file."""
    carried: Carried | None = None

    def matches(self, path: str) -> bool:
        """Returns whether this declaration covers ``path``."""
        return _pattern(self.path).fullmatch(path) is not None

    def parts(self, path: str) -> dict[str, str]:
        """Returns what ``{node}``, ``{vmid}`` and ``{name}`` stand for in ``path``."""
        return match.groupdict() if (match := _pattern(self.path).fullmatch(path)) else {}

    def is_checked_here(self, path: str, store: Store) -> bool:
        """Returns whether this node checks the file. Only its own node checks a node's or a guest's file."""
        parts = self.parts(path)
        if "vmid" in parts and "node" not in parts:
            return any(
                store.read(f"{type.config_folder(store.node)}/{parts['vmid']}.conf") for type in GuestType
            )
        return parts.get("node", store.node) == store.node


class ClusterFiles:
    """All files that Kvorum keeps in /etc/pve."""

    def __init__(self, packages: Mapping[str, Sequence[str]]) -> None:
        """``packages`` has the files and folders that each package checks. Only their use loads it."""
        self.packages = packages
        self._loaded: dict[str, Sequence[ClusterFile]] = {}

    @functools.cached_property
    def declared(self) -> tuple[ClusterFile, ...]:
        """The files of all packages."""
        return tuple(file for package in self.packages for file in self.of(package))

    def of(self, package: str) -> Sequence[ClusterFile]:
        """Returns the files of one package."""
        if package not in self._loaded:
            self._loaded[package] = import_module(f"kvorum.{package}.cluster_files").FILES
        return self._loaded[package]

    def _checked(self, store: Store) -> Iterator[ClusterFile]:
        """Yields the declarations with a ``check``, of the packages that have had a file to check."""
        for package, templates in self.packages.items():
            paths = (template.format(node=store.node) for template in templates)
            if package in self._loaded or any(store.read(path) or store.names(path) for path in paths):
                yield from (file for file in self.of(package) if file.check)

    def find_checked(self, path: str, store: Store) -> ClusterFile | None:
        """Like ``find``, for a file that this node may check. Loads no unused package."""
        return next((file for file in self._checked(store) if file.matches(path)), None)

    def definer(self, kind: Named) -> ClusterFile:
        """Returns the file that ``defines`` a kind of names."""
        packages = (*self._loaded, *self.packages)
        return next(file for package in packages for file in self.of(package) if kind in file.defines)

    def listed_by(self, api_path: str, store: Store) -> Iterable[tuple[str, Listed]]:
        """Returns the paths of the files whose entries an API method lists."""
        return [
            (file.path, each) for file in self._checked(store) for each in file.lists if each.path == api_path
        ]

    def find(self, path: str) -> ClusterFile | None:
        """Returns the declaration of a path, or ``None`` if it has none."""
        return next((file for file in self.declared if file.matches(path)), None)

    def checked_paths(self, store: Store) -> list[str]:
        """Returns the paths of the existing files that have a ``check``, and that this node checks."""
        return [
            path
            for file in self._checked(store)
            for path in _existing(store, file.path.replace("{node}", store.node))
            if file.is_checked_here(path, store)
        ]

    def join_refusals(self, store: Store) -> list[str]:
        """Returns why the existing files keep this node from joining a cluster."""
        return [
            file.refuses_join for file in self.declared if file.refuses_join and _existing(store, file.path)
        ]

    def pack(self, store: Store) -> dict[str, str]:
        """Returns the notes for a join's journal, from which ``unpack`` restores the ``carried`` settings."""
        notes = {f"carried {file.path}": file.carried.pack(store) for file in self.declared if file.carried}
        return {name: text for name, text in notes.items() if text}

    def unpack(self, edit: Edit, notes: Mapping[str, str]) -> None:
        """Add the settings that this node has carried into its new cluster."""
        for file in self.declared:
            if file.carried and (text := notes.get(f"carried {file.path}")):
                file.carried.unpack(edit, text)

    def report(self, store: Store) -> Iterator[tuple[str, str]]:
        """Yields the path and the text of each file that belongs in the node's report."""
        for file in self.declared:
            if file.report is not None:
                for path in _existing(store, file.path):
                    yield path, file.report(Edit(store).text(path))

    def rename_node(self, edit: Edit, old: str, new: str) -> None:
        """Give a node its new name in all files. The caller moves the node's own folder."""
        for file in self.declared:
            if file.rename_node is not None:
                for path in _remaining(edit, file.path):
                    edit.update(path, file.rename_node(edit.text(path), old, new))
            if "{node}" in file.path and not file.path.startswith(_NODE_FOLDER):
                before, after = (file.path.replace("{node}", name) for name in (old, new))
                for path in _remaining(edit, before):
                    match = _pattern(before).fullmatch(path)
                    assert match is not None
                    edit.add(Rename(path, after.format(**match.groupdict())))

    def remove_node(self, node: RemovedNode) -> None:
        """Remove a node from all files, in ``node.edit``."""
        edit = node.edit
        for file in self.declared:
            if "{node}" in file.path:
                for path in _remaining(edit, file.path.replace("{node}", node.name)):
                    edit.delete(path)
            if file.remove_node is not None:
                for path in _remaining(edit, file.path):
                    if (text := file.remove_node(edit.text(path), node)) is None:
                        edit.delete(path)
                    else:
                        edit.update(path, text)

    def remove_guest(self, edit: Edit, guest: RemovedGuest) -> None:
        """Remove a guest from all files, and delete its own files, including its configuration."""
        for file in self.declared:
            if "{vmid}" in file.path:
                for path in _remaining(edit, file.path.replace("{vmid}", str(guest.vmid))):
                    edit.delete(path)
            if file.remove_guest is not None:
                for path in _remaining(edit, file.path):
                    edit.update(path, file.remove_guest(edit.text(path), guest))

    def remove_user(self, edit: Edit, user: str) -> None:
        """Remove a user from the files of other packages than ``api.access``."""
        for file in self.declared:
            if file.remove_user is not None:
                for path in _remaining(edit, file.path):
                    edit.update(path, file.remove_user(edit.text(path), user))


@dataclass(frozen=True, slots=True)
class NodeOptions:
    """Renames and removes a node in the options of a section file, such as ``nodes a,b:2`` or ``target a``.

    A section that names only the removed node can't simply lose the option, because it would then apply to
    all nodes. Such a section is an orphan.
    """

    keys: tuple[str, ...]
    note: str
    """Tells the administrator what happened to an orphan. It may contain ``{id}`` and ``{node}``."""
    parse: Callable[[str], SectionFile] = SectionFile.parse
    orphan: Callable[[Section], Section | None] = lambda section: None
    """Returns what becomes of an orphan. ``None`` removes the section."""

    def rename(self, text: str, old: str, new: str) -> str:
        """See ``ClusterFile.rename_node``."""

        def renamed(value: str) -> str:
            return re.sub(rf"(?<![^,;\s]){re.escape(old)}(?![^,;\s:])", new, value)

        return change_sections(text, lambda section: section.rewritten(self.keys, renamed), self.parse)

    def remove(self, text: str, node: RemovedNode) -> str:
        """See ``ClusterFile.remove_node``."""

        def without(value: str) -> str:
            entries = re.findall(r"[^,;\s]+", value)
            others = [entry for entry in entries if entry.partition(":")[0] != node.name]
            return value if others == entries else ",".join(others)

        def change(section: Section) -> Section | None:
            if any(key in section.options and not without(section.options[key]) for key in self.keys):
                node.notes.append(self.note.format(id=section.id, node=node.name))
                return self.orphan(section)
            return section.rewritten(self.keys, without)

        return change_sections(text, change, self.parse)


def change_sections(
    text: str,
    change: Callable[[Section], Section | None],
    parse: Callable[[str], SectionFile] = SectionFile.parse,
) -> str:
    """Returns a section file's text with ``change`` applied to each named section. ``None`` removes it."""
    before = after = parse(text)
    for section in before.sections:
        if section.id and (new := change(section)) is not section:
            after = after.without(section) if new is None else after.replaced(section, new)
    return text if after is before else after.render()


def rename_in_json(
    text: str, old: str, new: str, *, fields: Collection[str], keyed_fields: Collection[str] = ()
) -> str:
    """Returns a JSON text with a node's new name. An invalid text stays unchanged.

    ``fields`` hold a node's name or a list of names, and ``keyed_fields`` hold an object whose keys are
    names. Other values stay, because a node may be called like one of them, for example ``online``.
    """

    def renamed(value: object, name: str) -> object:
        if isinstance(value, dict) and name in keyed_fields:
            return {new if key == old else key: item for key, item in value.items()}
        if isinstance(value, dict):
            return {key: renamed(item, key) for key, item in value.items()}
        if isinstance(value, list):
            return [renamed(item, name) for item in value]
        return new if value == old and name in fields else value

    try:
        before = json.loads(text)
    except ValueError:
        return text
    after = renamed(before, "")
    return text if after == before else json.dumps(after, indent=1) + "\n"


@functools.lru_cache(maxsize=256)
def _pattern(template: str) -> re.Pattern[str]:
    return re.compile(re.sub(r"\\{(node|vmid|name)\\}", r"(?P<\1>[^/]+)", re.escape(template)))


def _existing(store: Store, template: str) -> list[str]:
    """Returns the paths of the files that match a declared path."""
    paths = [""]
    for part in template.split("/"):
        paths = [
            f"{folder}/{name}" if folder else name
            for folder in paths
            for name in (filter(_pattern(part).fullmatch, store.names(folder)) if "{" in part else (part,))
        ]
    return [path for path in paths if store.read(path) is not None]


def _remaining(edit: Edit, template: str) -> list[str]:
    """Like ``_existing``, but leaves out the files that the edit has deleted."""
    return [path for path in _existing(edit.store, template) if edit.exists(path)]
