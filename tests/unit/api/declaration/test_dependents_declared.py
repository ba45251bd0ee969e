"""Tests that each method and each dialog that removes or moves something says what depends on it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from generators.declarations import all_methods

import kvorum
from kvorum.api.declaration import NodeOnly
from kvorum.core.dependents import SENTENCES, Dependent, Effect, SubjectType, consequences
from kvorum.core.guest_types import GuestType
from kvorum.server import dependents

SOURCES = Path(__file__).parents[4] / "ui/src"
METHODS_WITHOUT_ANSWER = {
    "It is refused while anything depends on its object.": r"""
        /cluster/ha/groups/{group} /cluster/notifications/endpoints/\w+/{name}
        .*/firewall/(aliases/{name}|ipset/{name}|groups/{group})
        /nodes/{node}/(qemu|lxc)/{vmid}/snapshot/{snapname} /kvorum/copies/{vmid}
        /kvorum/nodes/{node}/vm-images/{image} /nodes/{node}/disks/.* /kvorum/cluster/links/{link}""",
    "It only prepares a change, whose application is refused while a guest uses the network.": """
        /cluster/sdn/(zones/{zone}|vnets/{vnet}(/subnets/{subnet})?)""",
    "It changes the votes, and its task says what is left of the quorum.": "/kvorum/cluster/qdevice",
    "Nothing names its object.": r"""
        /access/tfa/.* /cluster/ha/rules/{rule} /cluster/jobs/realm-sync/{id}
        /cluster/metrics/server/{id} /cluster/notifications/matchers/{name}
        /kvorum/cluster/notifications/heartbeat
        .*/firewall/(rules/{pos}|groups/{group}/{pos}|ipset/{name}/{cidr}) /cluster/sdn/vnets/{vnet}/ips
        /kvorum/cluster/(forwards/{port}|ha/fence-devices/{device}|settings|tokens/{id})
        /kvorum/cluster/nodes/{node}/page-certificate /nodes/{node}/certificates/.*
        /kvorum/nodes/{node}/(root-mail|templates|(qemu|lxc)/{vmid}/check|snapshot-jobs/{id}/snapshots)
        /nodes/{node}/storage/{storage}/prunebackups""",
    "It only ends a task, or discards what has not taken effect.": """
        /cluster/sdn/lock /kvorum/cluster/(openings|update/package) /kvorum/firewall/trial /kvorum/move-in
        /kvorum/nodes/{node}/imports /nodes/{node}/(network|tasks/{upid})""",
}
"""The patterns for the paths of the deleting methods that declare no ``affects``, by the reason."""
SUBJECTS = {
    "access: deleteToken": {"token"},
    "access: removeEntry": {"user", "group", "role"},
    "account: removeToken": {"token"},
    "acme: deactivateAccount": {"acme-account"},
    "acme: removePlugin": {"acme-plugin"},
    "backupJobs: removeJob": {"backup-job"},
    "cluster: removeNode": {"node"},
    "guest: destroyGuest": {"guest"},
    "guest: moveDisk": {"disk"},
    "ha: removeResource": {"ha-resource"},
    "mappings: removeMapping": {"mapping"},
    "network: removeInterface": {"bridge"},
    "networks: removeNetwork": {"network"},
    "pools: removePool": {"pool"},
    "realms: removeRealm": {"realm"},
    "replication: removeJob": {"replication-job"},
    "snapshotJobs: removeJob": {"snapshot-job"},
    "storage: deleteVolume": {"volume"},
    "storages: removeStorage": {"storage"},
}
"""The page's functions whose methods have an answer, with the types that their dialogs ask about."""
FUNCTIONS_WITHOUT_ANSWER = """
    account.removeFactor acme.revokeCertificate actions.stopTask checks.removeCheck cluster.revokeToken
    cluster.adoptClusterCertificate cluster.removeDevice firewall.requests firewall.undoTrial
    guest.deleteSnapshot ha.removeRule imports.discardImport metrics.removeServer network.revertNetwork
    networks.removeForward notifications.removeHeartbeat notifications.removeTarget
    notifications.removeMatcher realms.removeSyncJob replication.deleteCopy rolling.forgetPackage
    settings.removeCertificate snapshotJobs.clearJob"""
"""The page's functions that call one of the ``METHODS_WITHOUT_ANSWER``."""
DIALOGS_WITHOUT_ANSWER = {
    "account/TokensTab: removeToken": "Only the user's own token and its permissions go.",
    "snapshots/SnapshotDialogs: moveDisk": "The disk stays on its storage, and only gains snapshots.",
    "timeline/EntryDialog: deleteVolume": "It deletes only backups, which nothing names.",
}


def test_each_deleting_or_moving_method_has_an_answer_or_a_reason() -> None:
    patterns = " ".join(METHODS_WITHOUT_ANSWER.values()).split()
    silent = [
        method.path
        for method in all_methods()
        if (method.verb == "DELETE" or re.search("/move_[a-z]+$", method.path))
        and not (method.affects or isinstance(method.permission, NodeOnly))
    ]
    assert [path for path in silent if not any(re.fullmatch(each, path) for each in patterns)] == []
    assert [each for each in patterns if not any(re.fullmatch(each, path) for path in silent)] == []


def test_each_type_has_a_method_whose_parameters_name_its_object() -> None:
    declared = [(method.affects, method.parameters) for method in all_methods() if method.affects]
    assert {affects.type for affects, _ in declared} == set(SubjectType)
    for affects, parameters in declared:
        assert set(re.findall(r"{(\w+)}", affects.id)) <= parameters.model_fields.keys()


def test_each_feature_with_dependents_is_asked_and_each_effect_occurs() -> None:
    source = Path(kvorum.__file__).parent
    modules = source.rglob("dependents.py")
    finders = [
        each for each in modules if "async def find(" in each.read_text() and each.parent.name != "core"
    ]
    assert {".".join(each.parent.relative_to(source).parts) for each in finders} == set(dependents.PACKAGES)
    used = {name for each in finders for name in re.findall(r"Effect\.([A-Z_]+)", each.read_text())}
    assert used == {effect.name for effect in Effect} == {effect.name for effect in SENTENCES}


def deleting_functions() -> Iterator[str]:
    for file in set(SOURCES.glob("api/*.ts")) - set(SOURCES.glob("api/*.*.ts")):
        for definition in re.split(r"\n(?=[a-z])", file.read_text()):
            name = re.match(r"(?:export )?(?:async )?(?:const|function) (\w+)", definition)
            if name and re.search(r'"DELETE"|/move_', definition):
                yield f"{file.stem}: {name[1]}"


def test_each_deleting_function_of_the_page_has_an_answer_or_a_reason() -> None:
    others = {name.replace(": ", ".") for name in deleting_functions() if name not in SUBJECTS}
    assert others == set(FUNCTIONS_WITHOUT_ANSWER.split())
    assert not [file for file in SOURCES.glob("*/*.tsx") if '"DELETE"' in file.read_text()]


def test_each_dialog_shows_the_dependents_of_what_it_removes() -> None:
    silent, asked = set(), set()
    for file in SOURCES.glob("*/*.tsx"):
        text = file.read_text()
        shown = re.findall(r'affects=\{[^}]*?type: "([a-z-]+)"', text)
        if "affects={subject}" in text:
            shown += re.findall(r'const subject: Subject[^;]*?type: "([a-z-]+)"', text)
        asked.update(shown)
        for names, module in re.findall(r'^import \{([^}]*)\} from "\.\./api/(\w+)"', text, re.MULTILINE):
            for name in re.findall(r"(?:^|,)\s*(\w+)", names):
                types = SUBJECTS.get(f"{module}: {name}")
                if types and types.isdisjoint(shown):
                    silent.add(f"{file.parent.name}/{file.stem}: {name}")
    assert silent == DIALOGS_WITHOUT_ANSWER.keys()
    assert asked == set(SubjectType)


def test_a_sentence_names_ten_dependents_that_the_caller_may_see_and_counts_the_rest() -> None:
    guests = [Dependent.guest(Effect.CANNOT_START, GuestType.VM, vmid) for vmid in range(100, 115)]
    hidden = Dependent(Effect.LEAVES_JOB, "secret", (("/", "Sys.Audit"),))
    first, second = consequences([hidden, *guests, *guests], lambda path, _: path not in ("/", "/vms/100"))
    assert (first["breaks"], first["names"][0], len(first["names"]), first["more"]) == (True, "VM 101", 10, 5)
    assert first["message"].endswith("VM 109, VM 110 and 5 more.")
    assert (second["breaks"], second["message"]) == (False, "It leaves these jobs: 1 that you may not see.")
