"""Applies the store's QDevice settings on this node after every change, and retries after errors.

Each node imports the certificates and starts corosync-qdevice by itself, even if the node was off during the
setup or joins later. To undo a failed setup, it is enough to remove its settings and certificates from the
store. Each node then removes its own copies.

A QDevice that was set up with other tools has no certificates in the store. This module leaves such a QDevice
alone. An admin can replace it with ``pvecm qdevice setup --force``. If that command fails, each node restores
its former certificate database and restarts corosync-qdevice.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TypedDict

from kvorum.cluster.qdevice.certificate import AUTHORITY_FILE, BUNDLE_FILE, Bundle
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, until
from kvorum.store import Store
from kvorum.store.corosync import Configuration, DocumentError

CHECK_EVERY_S = 30.0
"""Seconds between two checks of this node's QDevice setup while the store is unchanged.

A check restores the certificate database if files are missing from it.
"""
FOLLOW_S = 15.0
_CONFIGURATION = "corosync.conf"


class DeviceState(TypedDict):
    """The state of the QDevice on a node."""

    certificate: bool
    active: bool


class DeviceFollower:
    """Applies the store's QDevice settings on this node."""

    def __init__(self, store: Store, device: LocalDevice, running_version: Callable[[], int | None]) -> None:
        self._store = store
        self._device = device
        self._running_version = running_version
        self._lock = asyncio.Lock()
        self._started_settings = ""

    async def follow(self) -> None:
        """Keep this node's QDevice setup in line with the settings in the store. Runs until cancelled."""
        store = self._store

        async def step() -> None:
            await self.apply_now()

        on = [store.on_files(_CONFIGURATION, "priv/qdevice/")]
        await Reconciler("QDevice", step, on=on, every_s=CHECK_EVERY_S, while_=lambda: bundle_in(store)).run()

    async def apply_now(self) -> DeviceState:
        """Apply the QDevice settings from the store to this node now. Raises ``KvorumError`` on failure."""
        async with self._lock:
            return await self._apply()

    async def _apply(self) -> DeviceState:
        bundle, config = bundle_in(self._store), self._config_with_device()
        is_managed = bool(self._device.imported_digest()) or self._device.has_replaced_database()
        if bundle is None and not is_managed:
            return DeviceState(certificate=False, active=False)
        new_certificate = False
        if bundle is not None and (
            bundle.digest != self._device.imported_digest() or not self._device.is_database_complete()
        ):
            await self._device.import_bundle(bundle)
            new_certificate = True
        if config is not None and bundle is not None:
            await self._start(config, new_certificate)
        elif config is not None:  # a setup was undone, so restore the QDevice that other tools had set up
            self._device.restore()
            await self._start(config, new_certificate=True)
            self._device.forget()  # comes last, so that a failed start is tried again
        else:
            await self._device.stop()
            self._started_settings = ""
            if bundle is None:
                self._device.forget()
        return DeviceState(certificate=bundle is not None, active=config is not None)

    async def _start(self, config: Configuration, new_certificate: bool) -> None:
        """Wait until Corosync has loaded the QDevice's settings, then start corosync-qdevice.

        The wait is needed because corosync-qdevice reads its settings from Corosync. If corosync-qdevice is
        already running, it is restarted when the settings have changed or the certificate is new
        (``new_certificate``).
        """
        await self._await_corosync(config.config_version)
        settings = await asyncio.to_thread(self._device.running_device)
        if not settings:
            raise KvorumError("corosync on this node has not loaded the QDevice's settings")
        settings_changed = bool(self._started_settings) and settings != self._started_settings
        if new_certificate or settings_changed or not await self._device.active():
            await self._device.start(restart=new_certificate or settings_changed)
        self._started_settings = settings

    async def _await_corosync(self, version: int) -> None:
        running = None

        async def has_reloaded() -> bool:
            nonlocal running
            running = await asyncio.to_thread(self._running_version)
            return running is not None and running >= version

        try:
            await until(has_reloaded, every_s=0.1, within_s=FOLLOW_S)
        except TimeoutError:
            raise KvorumError(
                f"corosync on this node does not run version {version} of corosync.conf yet "
                f"({'it is stopped' if running is None else f'it runs version {running}'})"
            ) from None

    def _config_with_device(self) -> Configuration | None:
        """Returns corosync.conf if it lists this node and a QDevice of model ``net``, else ``None``."""
        file = self._store.read(_CONFIGURATION)
        try:
            configuration = Configuration.read(file.text) if file is not None else None
        except DocumentError:
            return None
        if configuration is None or configuration.device is None or configuration.device.model != "net":
            return None
        return configuration if configuration.node(self._store.node) is not None else None


def bundle_in(store: Store) -> Bundle | None:
    """Returns the QDevice's certificates from the store, or ``None`` if the store has none."""
    authority, pair = store.read(AUTHORITY_FILE), store.read(BUNDLE_FILE)
    if authority is None or pair is None:
        return None
    return Bundle(authority.data, pair.data)
