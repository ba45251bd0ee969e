"""Collects and checks everything that an order needs, before the CA hears of it."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Mapping
from dataclasses import dataclass, replace

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.options_file import OptionsFile
from kvorum.node import acme_domains, node_config
from kvorum.node.acme import accounts, plugins, providers
from kvorum.node.acme.dns_challenge import Script
from kvorum.store import Edit, Store
from kvorum.store.options import cluster_option

_KEY_FILES = f"/etc/pve/{plugins.KEY_FILE.format(name='')}"


@dataclass(frozen=True, slots=True)
class Request:
    """What a node orders, and how it proves its domains."""

    account: accounts.Account
    domains: tuple[acme_domains.Domain, ...]
    scripts: Mapping[str, Script]
    """The DNS plugins by name. A domain with any other plugin is validated on port 80."""
    warnings: tuple[str, ...]


def settings_of(store: Store, node: str) -> acme_domains.Settings:
    """Returns a node's account and domains. Raises ``KvorumError`` if its options are invalid."""
    path = node_config.path(node)
    try:
        return acme_domains.parse(OptionsFile.parse(Edit(store).text(path)).values)
    except ParameterError as error:
        key, cause = next(iter(error.errors.items()))
        raise KvorumError(f"'{key}' in /etc/pve/{path} is invalid: {cause}") from None


def valid_settings(store: Store) -> dict[str, acme_domains.Settings]:
    """Returns the settings of all nodes that have domains, and no error in them."""
    found = {}
    for node in store.names("nodes"):
        try:
            found[node] = settings_of(store, node)
        except KvorumError:
            continue  # the node's own check reports that
    return {node: settings for node, settings in found.items() if settings.domains}


def key_files(settings: Mapping[str, str]) -> dict[str, str]:
    """Returns the paths in the store of the files that a plugin's settings name, by setting."""
    named = {key: value for key, value in settings.items() if value.startswith(_KEY_FILES)}
    return {key: plugins.KEY_FILE.format(name=value.rpartition("/")[2]) for key, value in named.items()}


async def collect(store: Store) -> Request:
    """Returns this node's request. Raises ``KvorumError`` with what is missing."""
    settings = settings_of(store, store.node)
    if not settings.domains:
        raise KvorumError(
            f"node '{store.node}' has no domains for a certificate; add one with "
            "'pvenode config set --acme domains=NAME'"
        )
    account, file = accounts.read(store, settings.account), plugins.parse(Edit(store).text(plugins.FILE))
    scripts, warnings = {}, []
    for id in dict.fromkeys(domain.plugin for domain in settings.domains):
        if not (plugin := plugins.usable(file, id, store.node)).api:
            continue
        provider = providers.find(plugin.api, await asyncio.to_thread(providers.installed))
        if not await asyncio.to_thread(shutil.which, "curl"):
            raise KvorumError(f"DNS plugins need curl on the node; run '{providers.INSTALL}'")
        if refusal := provider.refusal(plugin.settings):
            warnings.append(f"The plugin '{id}' has settings without effect: {refusal}.")
        known = {name: value for name, value in plugin.settings.items() if name in provider.accepted}
        files = {name: _key_file(store, path, id) for name, path in key_files(known).items()}
        proxy = cluster_option(store, "http_proxy")
        scripts[id] = Script(replace(plugin, settings=known), files, proxy, provider.own_script)
    return Request(account, settings.domains, scripts, tuple(warnings))


def _key_file(store: Store, path: str, plugin: str) -> bytes:
    if (file := store.read(path)) is None:
        raise KvorumError(f"the ACME plugin '{plugin}' names a file that {_KEY_FILES} does not have")
    return file.data
