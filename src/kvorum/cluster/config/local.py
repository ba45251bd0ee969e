"""Reads this node's own corosync.conf, and records whether a new version of the file is on trial.

A new version is "on trial" until the node decides to keep it or to roll it back (see ``rollback``). A
journal file records the trial, so that the trial continues after a restart of pvedaemon.
"""

from __future__ import annotations

import json
import logging
import time
from dataclasses import asdict
from pathlib import Path

from kvorum.cluster.config.local_corosync import LocalCorosync
from kvorum.cluster.config.own_versions import readable
from kvorum.cluster.config.rollback import Trial
from kvorum.cluster.host import Host
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.core import durable
from kvorum.store import Store
from kvorum.store.corosync import Configuration, DocumentError

_logger = logging.getLogger(__name__)


class LocalConfiguration:
    """This node's corosync.conf: both the file on disk and the configuration that Corosync is using.

    The class also records whether a new configuration is "on trial". A trial lasts until the configuration is
    confirmed or rolled back.
    """

    def __init__(self, store: Store, host: Host, corosync: LocalCorosync, journal: Path) -> None:
        self._store, self._host, self._corosync, self._journal = store, host, corosync, journal
        self.trial = self._load_trial()
        """The new version of corosync.conf that is not confirmed yet, or ``None`` if there is none."""
        self.trial_started_at = time.monotonic()
        """When the trial began, in seconds of the monotonic clock. A restart of the daemon resets it."""

    def on_disk(self) -> Configuration | None:
        """Returns the configuration on this node's disk."""
        try:
            return Configuration.read(self._host.configuration.read_text())
        except (DocumentError, UnicodeDecodeError, FileNotFoundError):
            return None

    def effective_config(self) -> Configuration | None:
        """Returns Corosync's running configuration, or the one on disk if Corosync is stopped."""
        running, local = self._corosync.running(), self.on_disk()
        if running is None:
            return local
        file = self._store.read(CONFIGURATION)
        texts = [file.text if file is not None else "", self.trial.before if self.trial is not None else ""]
        return running.find_matching([local, *(readable(text) for text in texts)])

    def reload_if_behind(self) -> bool:
        """Make Corosync reload corosync.conf if the file on disk is newer. Returns whether Corosync reloaded.

        A hand-edited file is ignored. Call this again after an interrupted reload.
        """
        local, running = self.on_disk(), self._corosync.version()
        if local is None or running is None or running >= local.config_version:
            return False
        file = self._store.read(CONFIGURATION)
        on_trial = self.trial is not None and self.trial.version == local.config_version
        # Leave a hand-edited file alone. The admin restarts Corosync after editing the file on every node.
        if not on_trial and (file is None or file.text != local.text):
            return False
        self._corosync.reload()
        return True

    def on_trial(self, configuration: Configuration) -> bool:
        """Returns whether ``configuration`` is a new corosync.conf that still awaits confirmation."""
        return self.trial is not None and self.trial.version == configuration.config_version

    def install_config(self, configuration: Configuration) -> None:
        """Replace corosync.conf on disk, and end any trial. Corosync reads the file at the next start."""
        self._host.write_configuration(configuration.text)
        self.end_trial()

    def begin_trial(self, trial: Trial) -> None:
        """Record on disk that a new corosync.conf awaits confirmation, and note when the wait began."""
        durable.write(self._journal, json.dumps(asdict(trial)).encode(), 0o600)
        self.trial = trial
        self.trial_started_at = time.monotonic()

    def end_trial(self) -> None:
        """Forget the trial, both on disk and in memory."""
        self._journal.unlink(missing_ok=True)
        self.trial = None

    def _load_trial(self) -> Trial | None:
        try:
            return Trial(**json.loads(self._journal.read_text()))
        except FileNotFoundError:
            return None
        except (ValueError, TypeError) as error:
            _logger.error(
                "can't read '%s' (%s); assuming that corosync.conf needs no rollback", self._journal, error
            )
            return None
