"""Validates a hand-edited corosync.conf before it is distributed. If it is invalid, close(2) fails.

The file system runs this check before it sends a change to the other nodes, so a refused edit has no effect.
The reason for the refusal is logged, and published to all nodes under the key ``REFUSED``. It then appears in
``.members``, the web interface and the cluster log.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING

from kvorum.core.errors import Conflict
from kvorum.store.api import Operation, Rename, Write
from kvorum.store.corosync import Configuration, DocumentError, judge
from kvorum.store.corosync.own_check import check_with_corosync

if TYPE_CHECKING:
    from kvorum.store.group.membership import MembershipSource
    from kvorum.store.protocol.events import Published
    from kvorum.store.replica_driver import (
        ReplicaDriver,  # for typing only: other packages import this module just for its constants
    )

log = logging.getLogger(__name__)

PATH = "corosync.conf"
REFUSED = "corosync-conf-refused"
"""The key under which a node publishes its reason for refusing an edit of corosync.conf. The value is cleared
when a later version of the file takes effect.
"""
REFUSED_SECONDS = 3600.0
RUNNING_VERSION_KEY = "corosync-config-version"
"""The key under which each node publishes the ``config_version`` that its Corosync is running."""


class Refused(Conflict):
    """The new corosync.conf can't replace the current one."""


class CorosyncConfValidator:
    """Validates the edits that programs on this node make to corosync.conf."""

    def __init__(self, driver: ReplicaDriver, membership: MembershipSource) -> None:
        self._driver = driver
        self._membership = membership
        self._refused_at_version = 0
        """The ``config_version`` that Corosync must exceed before this node clears ``REFUSED``."""

    def on_published(self, published: Published) -> None:
        """Withdraw this node's message about a refused edit of corosync.conf, once it is outdated.

        The message is published under the key ``REFUSED``. It is outdated when this node's Corosync runs a
        newer version of the file, no matter which node wrote that version. This method learns of refusals and
        new versions from the values that this node publishes.
        """
        if published.node != self._driver.node:
            return
        if published.key == REFUSED and published.value:
            newest = self._current_configuration()
            self._refused_at_version = newest.config_version if newest else 0
        elif (
            published.key == RUNNING_VERSION_KEY
            and parse_config_version(published.value) > self._refused_at_version
        ):
            self._refused_at_version = parse_config_version(published.value)
            self._forget_refusal()

    def _forget_refusal(self) -> None:
        if self._driver.values.current().get((self._driver.node, REFUSED), (b"", 0.0))[0]:
            self._driver.publish(REFUSED, b"", REFUSED_SECONDS)

    async def check(self, operations: Sequence[Operation]) -> None:
        """Raise ``Refused`` if the operations contain a corosync.conf that must not be distributed."""
        text = self._new_text(operations)
        if text is None or self._membership.config is None:
            return
        errors = self._errors(text) or await _check_with_corosync(text)
        if errors:
            reason = "; ".join(errors)
            log.warning("refused a new corosync.conf: %s; the cluster keeps its present version", reason)
            truncated = reason.encode()[:4000].decode(errors="ignore")  # drops half a character at the end
            self._driver.publish(REFUSED, truncated.encode(), REFUSED_SECONDS)
            raise Refused(reason)
        self._forget_refusal()

    def _new_text(self, operations: Sequence[Operation]) -> str | None:
        for operation in operations:
            match operation:
                case Write(path, data) if path == PATH:
                    return data.decode("utf-8", "replace")
                case Rename(source, target) if target == PATH:
                    file = self._driver.tree.read(source)
                    return file.text if file else None
        return None

    def _errors(self, text: str) -> tuple[str, ...]:
        """Returns the reasons why ``text`` must not replace the current corosync.conf.

        The method ``_current_configuration`` decides which file counts as the current one.
        """
        old = self._current_configuration()
        if old is None or text == old.text:
            return ()
        members = self._membership.current.members
        running_versions = {
            node: value
            for (node, key), (value, _) in self._driver.values.current().items()
            if key == RUNNING_VERSION_KEY
        }
        behind = [
            m.name
            for m in members
            if m.online and parse_config_version(running_versions.get(m.name)) < old.config_version
        ]
        online_ids = {member.nodeid for member in members if member.online}
        return judge(old, text, online_ids, lagging=behind, forbid_removal=True).errors

    def _current_configuration(self) -> Configuration | None:
        """Returns the current corosync.conf, or ``None`` if no usable copy exists.

        The store has one copy, and /etc/corosync has a local one. If both are usable, the higher version
        wins.
        """
        texts = []
        file = self._driver.tree.read(PATH)
        if file is not None:
            texts.append(file.text)
        try:
            texts.append(self._membership.config.read_text() if self._membership.config else "")
        except (OSError, UnicodeDecodeError) as error:
            log.warning(
                "can't read '%s' to compare it with the new corosync.conf: %s", self._membership.config, error
            )
        running_version = parse_config_version(
            self._driver.values.current().get((self._driver.node, RUNNING_VERSION_KEY), (b"", 0.0))[0]
        )
        candidates = []
        for text in texts:
            try:
                configuration = Configuration.read(text)
            except DocumentError as error:
                log.info(
                    "the new corosync.conf is not compared with an existing copy that is invalid: %s", error
                )
                continue
            # Skip the local copy if Corosync is known to run another version, unless it is the only copy.
            # The store's copy can be missing briefly, because some editors rename a file while saving.
            if file is None or text == file.text or running_version in (-1, configuration.config_version):
                candidates.append(configuration)
        return max(candidates, key=lambda configuration: configuration.config_version, default=None)


def parse_config_version(value: bytes | None) -> int:
    """Returns a published ``config_version`` as a number, or -1 if the value is missing or invalid."""
    return int(value) if value and value.isdigit() else -1


async def _check_with_corosync(text: str) -> tuple[str, ...]:
    """Returns the errors that corosync itself finds in ``text``.

    The check gets its own asyncio task, because it uses ``asyncio.timeout``. That timeout works only inside a
    task, and FUSE handlers do not run in one.
    """
    error = await asyncio.ensure_future(check_with_corosync(text))
    return (error,) if error else ()
