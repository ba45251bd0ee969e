"""Tests when the daemon migrates the store, and what its services see until then."""

import asyncio
import json

import pytest
from built import daemon_in
from driven_clock import hurry
from memory_store import MemoryStore
from msgspec.structs import replace
from permits import ANYTHING

import kvorum
from kvorum.api.access.files import domains_cfg
from kvorum.api.access.openings import REALM
from kvorum.core.errors import NoQuorum, OutcomeUnknown
from kvorum.core.features import TODAYS_FORMS, own_advertised, render_version_file, version_file_path
from kvorum.core.ids import VolumeId
from kvorum.core.reconciler import until
from kvorum.monitoring.problems import openings
from kvorum.replication.records import failover
from kvorum.storage import Storages
from kvorum.storage.claims import VolumeNeeded
from kvorum.store import Edit, Member, Membership, edit_files, restore_marker
from kvorum.workflows.upgrade.service import Upgrade
from kvorum.workflows.upgrade.steps import STORE_STEPS, StoreStep

DISK = "local:100/vm-100-disk-0.raw"
JOURNAL = {
    "vmid": 100,
    "job": "100-0",
    "source": "n1",
    "target": "n2",
    "at": 1.0,
    "lost_s": 5.0,
    "settled": True,
    "volumes": {"scsi0": DISK},
}
OPTIONS = "# Our cluster\nkeyboard: de\napi-quirks: clients\nlanguage: de\n"


@pytest.fixture
async def store():
    members = (Member("n1", 1, "", True), Member("n2", 2, "", False))
    store = MemoryStore("n1", Membership("lab", members, True, 1))
    await store.write("nodes/n2/qemu-server/100.conf", "memory: 32\n")
    return store


def set_quorum(store, quorate):
    store.set_membership(replace(store.membership, quorate=quorate, reason="" if quorate else "no quorum"))


async def set_release(store, *, is_upgraded):
    advertised = own_advertised(kvorum.__version__)
    if not is_upgraded:
        advertised = advertised._replace(features=tuple({*advertised.features} - {TODAYS_FORMS.name}))
    await store.write(version_file_path("n2"), render_version_file(advertised))


async def test_with_nothing_to_migrate_the_daemon_gets_the_store_itself_and_writes_nothing(store, tmp_path):
    before = store.version
    upgrade = Upgrade.begin(store, tmp_path)
    async with upgrade.running():
        assert upgrade.store is store
    assert store.version == before and not list(tmp_path.iterdir())


async def test_with_quorum_the_store_is_migrated_before_any_service_starts(store, tmp_path):
    await store.write("ha/failover/100", json.dumps(JOURNAL))
    upgrade = Upgrade.begin(store, tmp_path)
    async with upgrade.running():
        assert upgrade.store.membership.quorate and failover.read(upgrade.store, 100).source == "n1"
        await upgrade.store.write("notes", "a text")


async def test_without_quorum_the_daemon_starts_and_no_service_has_quorum_before_the_migration(
    store, tmp_path
):
    await store.write("ha/failover/100", json.dumps(JOURNAL))
    set_quorum(store, False)
    upgrade = Upgrade.begin(store, tmp_path)
    seen = []

    async def watch():
        async for membership in upgrade.store.watch_membership():
            seen.append((membership.quorate, bool(failover.read(store, 100))))

    async with upgrade.running():
        watcher = asyncio.create_task(watch())
        await until(lambda: seen, every_s=0.01)
        set_quorum(store, True)
        assert not upgrade.store.membership.quorate
        with pytest.raises(NoQuorum, match="not migrated yet"):
            await upgrade.store.write("notes", "a text")
        await until(lambda: seen[-1][0], every_s=0.01)
        set_quorum(store, False)
        await until(lambda: not seen[-1][0], every_s=0.01)
        watcher.cancel()
    assert (True, True) in seen and (True, False) not in seen


async def test_a_write_that_fails_is_repeated_and_does_not_stop_the_start(store, tmp_path, monkeypatch):
    hurry()
    await store.write("ha/failover/100", json.dumps(JOURNAL))
    upgrade = Upgrade.begin(store, tmp_path)
    transact = store.transact
    failures = [OutcomeUnknown("the store does not answer")] * 3

    async def failing(*arguments, **options):
        if failures:
            raise failures.pop()
        return await transact(*arguments, **options)

    monkeypatch.setattr(store, "transact", failing)
    async with upgrade.running():
        assert not upgrade.store.membership.quorate
        await until(lambda: upgrade.store.membership.quorate, every_s=0.1)
    assert failover.read(store, 100)


async def test_the_old_disks_of_a_failover_are_protected_before_and_after_the_migration(store, tmp_path):
    await store.write("ha/failover/100", json.dumps(JOURNAL))
    image = tmp_path / "state/vz/images/100/vm-100-disk-0.raw"
    image.parent.mkdir(parents=True)
    image.write_bytes(bytes(4096))
    services = daemon_in(tmp_path, store).services
    for _ in ("before", "after"):
        with pytest.raises(VolumeNeeded, match="failover"):
            await services.get(Storages).volumes.remove(VolumeId.parse(DISK), ANYTHING)
        await services.get(Upgrade).migrate_store()
    assert image.exists()


async def test_a_journal_that_another_node_writes_later_protects_its_disks_and_is_taken_in(store, tmp_path):
    upgrade = Upgrade.begin(store, tmp_path)
    async with upgrade.running():
        await store.write("ha/failover/100", json.dumps(JOURNAL))
        assert [claim.name for each in upgrade.claimants for claim in await each.claims(())] == [DISK]
        await until(lambda: failover.read(store, 100), every_s=0.01)


async def test_api_quirks_stays_until_the_last_node_is_upgraded_even_if_that_node_is_off(store, tmp_path):
    hurry()
    await store.write("datacenter.cfg", OPTIONS)
    await set_release(store, is_upgraded=False)
    upgrade = Upgrade.begin(store, tmp_path)
    async with upgrade.running():
        await upgrade.migrate_store()
        assert upgrade.store is store and store.read("datacenter.cfg").text == OPTIONS
        await set_release(store, is_upgraded=True)
        await until(lambda: store.read("datacenter.cfg").text != OPTIONS, every_s=0.1)
    assert store.read("datacenter.cfg").text == "# Our cluster\nkeyboard: de\nlanguage: de\n"


async def test_a_step_that_fails_to_look_stops_neither_the_start_nor_the_others(store, tmp_path, monkeypatch):
    def failing(store):
        raise ValueError("a file that nobody has foreseen")

    monkeypatch.setattr("kvorum.workflows.upgrade.service.STORE_STEPS", (StoreStep(failing), *STORE_STEPS))
    await store.write("ha/failover/100", json.dumps(JOURNAL))
    upgrade = Upgrade.begin(store, tmp_path)
    async with upgrade.running():
        assert upgrade.store.membership.quorate and failover.read(store, 100)


REALMS = (
    "ldap: corp\n\tmode ldaps\n\nad: old\n\tsecure 1\n\n"
    "ldap: plain\n\tport 389\n\nad: own\n\tmode ldaps\n\tverify 0\n"
)


def verify_of(store):
    realms = domains_cfg.GUARDS.parse(store.read(domains_cfg.FILE).text).sections
    return [realm.options.get("verify") for realm in realms]


@pytest.mark.parametrize("has_quorum", [True, False])
async def test_old_realms_go_on_without_a_check_and_are_listed_until_they_are_closed(
    store, tmp_path, has_quorum
):
    await set_release(store, is_upgraded=True)
    await store.write(domains_cfg.FILE, REALMS)
    set_quorum(store, has_quorum)
    async with Upgrade.begin(store, tmp_path).running():
        set_quorum(store, True)
        await until(lambda: verify_of(store)[0], on=[store.watch], within_s=60)
    assert verify_of(store) == ["0", "0", None, "0"]
    assert list(openings.listed(Edit(store))) == ["realm:corp", "realm:old"]
    await edit_files(store, lambda edit: REALM.close(edit, "corp"), who="root@pam")
    assert verify_of(store) == ["1", "0", None, "0"] and list(openings.listed(Edit(store))) == ["realm:old"]


@pytest.mark.parametrize(
    ("writer", "verify"), [("a person", "1"), ("an older node", "0"), ("a restore", "0")]
)
async def test_a_new_realm_without_verify_keeps_its_meaning_through_a_restart(
    store, tmp_path, writer, verify
):
    await set_release(store, is_upgraded=writer != "an older node")
    if writer == "a restore":
        await store.write(restore_marker.PAUSED, "")
    async with Upgrade.begin(store, tmp_path).running():
        await asyncio.sleep(1)  # the clock counts only waiting, so the first migration has ended
        await store.write(domains_cfg.FILE, REALMS)
        await until(lambda: verify_of(store)[0], on=[store.watch], within_s=60)
    async with Upgrade.begin(store, tmp_path).running():
        assert verify_of(store) == [verify, verify, None, "0"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("ha: shutdown_policy=freeze,timing=patient\n", "ha: shutdown_policy=freeze\n"),
        ("ha: timing=patient\nkeyboard: de\n", "keyboard: de\n"),
        ("ha: timing=fast\n", "ha: timing=fast\n"),
        ("ha: patient\n", "ha: patient\n"),
    ],
)
async def test_the_patient_timing_stays_until_the_last_node_is_upgraded(store, tmp_path, before, after):
    await set_release(store, is_upgraded=False)
    upgrade = Upgrade.begin(store, tmp_path)
    await store.write("datacenter.cfg", before)
    await upgrade.migrate_store()
    assert store.read("datacenter.cfg").text == before
    await set_release(store, is_upgraded=True)
    await upgrade.migrate_store()  # as a restore of the settings does
    assert store.read("datacenter.cfg").text == after
