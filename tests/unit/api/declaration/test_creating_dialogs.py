"""Tests that each dialog which creates something is compared with the API (test_same_defaults.py)."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from creating_dialogs import DIALOGS

SOURCES = Path(__file__).parents[4] / "ui/src"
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
}  # fmt: skip
OTHER_POSTS = {
    "It acts on what exists.": """
        actOnMany adopt armHa checkProblems closeOpenings confirmNetwork confirmOff discardNetworkChanges
        enableHaOn enrollEfiKeys goBack installUpdates joinCluster keepTrial leaveCluster migrate moveDisk
        moveToVirtio power powerNode recoverFrom refreshLists refreshUpdates releaseCluster repairStorage
        revertImage runJob runOn sendProblemsTo setMaintenance setOwnAddress setUpDevice setVotes
        leaveOff setHeartbeat shutDownCluster sleepNode startUpdate steer syncNow unlockGuest updateImage
        wakeNode""",
    "It fetches a file, a package or a certificate.": """
        beginUpload download downloadTemplate fetchImage installCertificate installReader orderCertificate
        pullImage renewCertificate uploadPackage""",
    "It only asks, tests or logs in.": """
        answerChallenge goToProvider logIn logInWith previewResource previewSettings previewStorage readFile
        renew saveKeyFile startSelfTest testBackup testTarget""",
}


def callers() -> Iterator[str]:
    """Yields each component that imports a creating function from ui/src/api, with that function."""
    for file in SOURCES.glob("*/*.tsx"):
        for names in re.findall(r'^import \{([^}]*)\} from "\.\./api/', file.read_text(), re.MULTILINE):
            for name in re.findall(r"(?:^|,)\s*(\w+)", names):
                if CREATES.fullmatch(name):
                    yield f"{file.parent.name}/{file.stem}: {name}"


def posting_functions() -> Iterator[str]:
    """Yields the functions of ui/src/api that send a POST."""
    for file in set(SOURCES.glob("api/*.ts")) - set(SOURCES.glob("api/*.*.ts")):
        for definition in re.split(r"\n(?=[a-z])", file.read_text()):
            name = re.match(r"(?:export )?(?:async )?(?:const|function) (\w+)", definition)
            if name and '"POST"' in definition:
                yield name[1]


def test_no_name_hides_a_function_that_creates() -> None:
    """The next test finds dialogs by their functions' names. Add a new one to CREATES, or to OTHER_POSTS."""
    compared = {dialog.source.rpartition(" ")[2] for dialog in DIALOGS.values()}
    others = {name for name in posting_functions() if not CREATES.fullmatch(name)} - compared
    assert others == {name for names in OTHER_POSTS.values() for name in names.split()}


def test_no_dialog_posts_by_itself() -> None:
    files = (file for file in SOURCES.glob("*/*.ts*") if file.parent.name != "api")
    assert {f"{file.parent.name}/{file.stem}" for file in files if '"POST"' in file.read_text()} == {
        "console/socket"
    }


def test_each_creating_dialog_is_compared_or_has_a_reason() -> None:
    found, excused = set(callers()), {name for names in NOT_COMPARED.values() for name in names}
    assert found - {dialog.source for dialog in DIALOGS.values()} == excused
