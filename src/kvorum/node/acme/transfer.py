"""Takes a node's ACME settings to another cluster, with the account and the plugins that they name.

A node that joins a cluster keeps its certificate, and a server that moves in keeps its domains. Without these
settings, neither would get a new certificate. Does no I/O.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import re
from collections.abc import Callable, Iterator

from kvorum.core import property_string
from kvorum.core.entry_checks import words
from kvorum.core.errors import ParameterError
from kvorum.core.options_file import OptionsFile
from kvorum.core.sections import Section
from kvorum.node import acme_domains, node_config
from kvorum.node.acme import accounts, plugins, request
from kvorum.store import Edit, Store

Read = Callable[[str], str]
"""Returns the text of a file of the old cluster, or "" if it does not exist."""


def pack(store: Store) -> str:
    """Returns the files that ``unpack`` needs after this node's join, or "" if the node has no domains."""
    files: dict[str, str] = {}

    def read(path: str) -> str:
        return files.setdefault(path, Edit(store).text(path))

    return json.dumps(files) if bring(Edit(store), store.node, read) is not None else ""


def unpack(edit: Edit, packed: str) -> None:
    """Add what ``pack`` has returned to the cluster's files. A repetition changes nothing."""
    files = json.loads(packed)
    bring(edit, edit.store.node, lambda path: files.get(path, ""))


def bring(edit: Edit, old: str, read: Read) -> acme_domains.Settings | None:
    """Give this node the ACME settings of the node ``old``. Returns them, unless they have no valid domains.

    An account or a plugin gets a new name if the cluster has another one with its name.
    """
    values = OptionsFile.parse(read(node_config.path(old))).values
    options = {key: values[key] for key in acme_domains.KEYS if values.get(key)}
    try:
        settings = acme_domains.parse(options)
        if not settings.domains:
            return None
        account = _bring_account(edit, settings.account, read(accounts.FILE.format(name=settings.account)))
        found = plugins.written(plugins.parse(read(plugins.FILE)))
        used = dict.fromkeys(domain.plugin for domain in settings.domains)
        names = {id: _bring_plugin(edit, found[id], old, read) for id in used if id in found}
        for key in options.keys() - {"acme"}:
            parts = property_string.parse(options[key], "domain")
            if parts.get("plugin") in names:
                options[key] = property_string.render({**parts, "plugin": names[parts["plugin"]]}, "domain")
        if account != settings.account:
            parts = property_string.parse(options.get("acme", ""))
            options["acme"] = property_string.render({**parts, "account": account})
        path = node_config.path(edit.store.node)
        file = OptionsFile.parse(edit.text(path)).changed(options, set(acme_domains.KEYS) - options.keys())
    except ParameterError:
        return None
    edit.update(path, file.render())
    return acme_domains.parse(options)


def _names(name: str, node: str) -> Iterator[str]:
    stem = f"{name[:30]}-{re.sub(r'[^A-Za-z0-9-]', '', node)[:25]}"
    return itertools.chain((name, stem), (f"{stem}-{number}" for number in itertools.count(2)))


def _bring_account(edit: Edit, name: str, text: str) -> str:
    if not text:
        return name
    paths = ((each, accounts.FILE.format(name=each)) for each in _names(name, edit.store.node))
    name, path = next((each, path) for each, path in paths if edit.text(path) in ("", text))
    edit.update(path, text)
    return name


def _bring_plugin(edit: Edit, section: Section, old: str, read: Read) -> str:
    node, options = edit.store.node, dict(section.options)
    if section.id == acme_domains.STANDALONE:
        return section.id
    if old in words(options.get("nodes", "")):
        options["nodes"] = node
    with contextlib.suppress(ValueError):
        for path in request.key_files(settings := plugins.settings_of(options.get("data", ""))).values():
            if text := read(path):
                copy = _bring_key_file(edit, path, text)
                settings = {
                    k: f"/etc/pve/{copy}" if v == f"/etc/pve/{path}" else v for k, v in settings.items()
                }
                options["data"] = plugins.encoded("".join(f"{k}='{v}'\n" for k, v in settings.items()))
    file = plugins.parse(edit.text(plugins.FILE))
    present = plugins.entries(file)
    wanted = (section.type, options)
    name = next(
        each
        for each in _names(section.id, node)
        if each not in present or (present[each].type, present[each].options) == wanted
    )
    if name not in present:
        edit.write(plugins.FILE, file.with_section(section.type, name, options).render())
    return name


def _bring_key_file(edit: Edit, path: str, text: str) -> str:
    paths = itertools.chain((path,), (f"{path}.{number}" for number in itertools.count(2)))
    edit.update(free := next(each for each in paths if edit.text(each) in ("", text)), text)
    return free
