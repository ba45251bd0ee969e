"""Tests that each dialog which creates something is compared with the API (test_same_defaults.py)."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from creating_dialogs import DIALOGS

SOURCES = Path(__file__).parents[3] / "ui/src"
CREATES = re.compile(
    r"(add|create|make|launch|clone|register|take|protect|import)[A-Z]\w*"
    r"|savePreset|backUp|grant|setDevices|setOptions"  # the last two add devices
)
NOT_COMPARED = {
    "It creates nothing on the server.": ["errors/Warnings: addWarnings"],
    "It changes only what exists.": [
        "cloudinit/CloudInitTab: setOptions", "errors/ErrorActions: setOptions", "guest/LocalCds: setOptions",
        "hardware/DeviceTable: setOptions", "hardware/DeviceDialog: setOptions",
        "options/OptionsTab: setOptions",
    ],
    "It proposes no setting: it sends what the user has typed or picked, or what exists already.": [
        "access/AllTokensTab: grant",
        "account/FactorsTab: addGenerator", "account/FactorsTab: addSecurityKey",
        "account/FactorsTab: makeRecoveryKeys", "datacenter/serverSteps: createBridge",
        "guest/MoreDialogs: makeTemplate", "ha/Rescued: addJobLike", "ha/dialogs: addRule",
        "notifications/NotificationsTab: addMatcher", "problems/RemedyButton: createBridge",
    ],
    "It needs what the test's cluster lacks: Corosync, a node's hardware, or an outside server.": [
        "certificates/Accounts: registerAccount", "cluster/CreateDialog: createCluster",
        "cluster/InformationDialog: makeToken", "datacenter/serverSteps: makeFirstStorage",
        "hardware/HostDeviceDialog: setOptions", "hardware/UsbDialog: setOptions",
        "vmware/ImportWizard: importVm",
    ],
}  # fmt: skip


def callers() -> Iterator[str]:
    """Yields each component that imports a creating function from ui/src/api, with that function."""
    for file in SOURCES.glob("*/*.tsx"):
        for names in re.findall(r'^import \{([^}]*)\} from "\.\./api/', file.read_text(), re.MULTILINE):
            for name in re.findall(r"(?:^|,)\s*(\w+)", names):
                if CREATES.fullmatch(name):
                    yield f"{file.parent.name}/{file.stem}: {name}"


def test_each_creating_dialog_is_compared_or_has_a_reason() -> None:
    found, excused = set(callers()), {name for names in NOT_COMPARED.values() for name in names}
    assert found - {dialog.source for dialog in DIALOGS.values()} == excused
