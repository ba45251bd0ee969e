"""Tests the QDevice's certificate database on a node."""

from pathlib import Path

import pytest

from kvorum.cluster.qdevice.certificate import Bundle
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths

BUNDLE = Bundle(authority=b"authority", pair=b"pair")


def device_in(root: Path, *, failing: str = "") -> LocalDevice:
    """Returns a device with a fake certutil.

    If certutil is called with the option ``failing`` (``-i`` or ``-m``), it writes its files and then fails.
    """
    certutil = root / "certutil"
    device = LocalDevice(Paths.under(root), certutil)
    certutil.write_text(
        "#!/bin/sh\n"
        f'if [ "$1" = -i ]; then mkdir "{device.database}" || exit 1; fi\n'
        f'echo ours > "{device.database}/key4.db"\n'
        f'[ "$1" != "{failing}" ]\n'
    )
    certutil.chmod(0o755)
    device.database.parent.mkdir(parents=True, exist_ok=True)
    return device


def make_by_hand(device: LocalDevice, key: str) -> None:
    device.database.mkdir()
    (device.database / "key4.db").write_text(key)


def keys(device: LocalDevice) -> dict[str, str]:
    """Returns the key of each database, by the name of its folder."""
    return {file.parent.name: file.read_text().strip() for file in device.database.parent.glob("*/key4.db")}


async def test_every_database_that_an_admin_made_is_kept(tmp_path: Path) -> None:
    device = device_in(tmp_path)
    make_by_hand(device, "first")
    await device.import_bundle(BUNDLE)
    device.forget()
    make_by_hand(device, "second")
    await device.import_bundle(BUNDLE)
    await device.import_bundle(BUNDLE)
    assert keys(device) == {"nssdb": "ours", "nssdb.before": "first", "nssdb.before.2": "second"}


@pytest.mark.parametrize("failing", ["-i", "-m"])
async def test_failed_imports_leave_no_databases_behind(tmp_path: Path, failing: str) -> None:
    device = device_in(tmp_path, failing=failing)
    make_by_hand(device, "first")
    for _ in range(3):
        with pytest.raises(KvorumError, match="failed"):
            await device.import_bundle(BUNDLE)
    assert not device.imported_digest()
    await device_in(tmp_path).import_bundle(BUNDLE)
    assert keys(device) == {"nssdb": "ours", "nssdb.before": "first"}
    assert device.imported_digest() == BUNDLE.digest
