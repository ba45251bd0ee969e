"""Tests writing, reading, reverting and applying pending changes."""

from __future__ import annotations

from kvorum.guests.model.config.changes import ConfigChange, applied_to_stopped, promoted, reverted
from kvorum.guests.model.config.pending import rows
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.change import staged

BASE = "#notes\ncores: 1\nmemory: 512\nname: web\nscsi0: local:100/vm-100-disk-0.qcow2,size=1G\n"
TREE = "\n[before]\ncores: 1\nsnaptime: 1\n"


def parse(text: str) -> VmConfig:
    return VmConfig.parse(100, text)


def text(config: VmConfig) -> str:
    return config.document.render()


def test_pending_changes_have_their_section_before_the_snapshots() -> None:
    config = staged(parse(BASE + TREE), ConfigChange({"cores": "2"}, frozenset({"memory"})))
    assert text(config) == BASE + "\n[PENDING]\ndelete: memory\ncores: 2\n" + TREE
    assert config.cores == 1, "the running guest is as before"


def test_settings_that_do_not_affect_qemu_change_at_once() -> None:
    config = staged(parse(BASE), ConfigChange({"name": "db", "cores": "2"}))
    assert (config.name, config.pending.changes) == ("db", {"cores": "2"})


def test_a_setting_that_is_set_back_is_no_longer_pending() -> None:
    waiting = staged(parse(BASE), ConfigChange({"cores": "2"}))
    assert text(staged(waiting, ConfigChange({"cores": "1"}))) == BASE


def test_the_last_change_of_a_setting_wins() -> None:
    config = staged(parse(BASE), ConfigChange({"memory": "1024"}))
    config = staged(config, ConfigChange({}, frozenset({"memory"})))
    assert (dict(config.pending.changes), dict(config.pending.delete)) == ({}, {"memory": False})
    config = staged(config, ConfigChange({"memory": "2048"}))
    assert (dict(config.pending.changes), dict(config.pending.delete)) == ({"memory": "2048"}, {})


def test_a_start_applies_all_pending_changes() -> None:
    config = staged(parse(BASE + TREE), ConfigChange({"cores": "2"}, frozenset({"memory"})))
    assert text(config.applied()) == BASE.replace("cores: 1", "cores: 2").replace("memory: 512\n", "") + TREE


def test_a_change_of_a_stopped_guest_is_never_pending() -> None:
    config = applied_to_stopped(parse(BASE + "\n[PENDING]\ncores: 4\n"), ConfigChange({"memory": "1024"}))
    assert (config.cores, config.memory_mib, bool(config.pending)) == (4, 1024, False)


def test_a_removed_drive_is_kept_as_unused_once_the_removal_applies() -> None:
    waiting = staged(parse(BASE), ConfigChange({}, frozenset({"scsi0"})))
    assert "scsi0" in waiting.settings
    assert waiting.applied().settings["unused0"] == "local:100/vm-100-disk-0.qcow2"
    assert "unused0" in promoted(waiting, "scsi0").settings


def test_a_drive_that_is_to_be_destroyed_is_not_kept_by_a_stopped_guest() -> None:
    config = applied_to_stopped(parse(BASE), ConfigChange({}, frozenset({"scsi0"}), destroy=True))
    assert "vm-100-disk-0" not in text(config)


def test_a_running_guest_remembers_that_a_drive_is_to_be_destroyed() -> None:
    config = staged(parse(BASE), ConfigChange({}, frozenset({"scsi0"}), destroy=True))
    assert "delete: !scsi0" in text(config)
    assert "vm-100-disk-0" not in text(promoted(config, "scsi0"))


def test_a_volume_created_for_a_reverted_change_becomes_unused() -> None:
    waiting = staged(parse(BASE), ConfigChange({"sata0": "local:100/vm-100-disk-1.qcow2,size=1G"}))
    dropped = reverted(waiting, {"sata0"})
    assert not dropped.pending
    assert dropped.settings["unused0"] == "local:100/vm-100-disk-1.qcow2"


def test_an_unused_volume_is_listed_once_when_its_pending_drive_is_reverted() -> None:
    start = parse(BASE + "unused0: local:100/vm-100-disk-1.qcow2\n")
    waiting = staged(start, ConfigChange({"sata0": "local:100/vm-100-disk-1.qcow2,size=1G"}))
    assert text(reverted(waiting, {"sata0"})) == text(start)
    assert "unused0" not in waiting.applied().settings


def test_each_row_has_the_current_and_the_pending_value() -> None:
    config = staged(parse(BASE), ConfigChange({"cores": "2", "sockets": "2"}, frozenset({"memory"})))
    by_key = {row["key"]: row for row in rows(config.schema, config.settings, config.pending)}
    assert by_key["cores"] == {"key": "cores", "value": 1, "pending": 2}
    assert by_key["sockets"] == {"key": "sockets", "pending": 2}
    assert by_key["memory"] == {"key": "memory", "value": "512", "delete": 1}
    assert by_key["name"] == {"key": "name", "value": "web"}


def test_an_unreadable_pending_value_is_reported_and_ignored() -> None:
    start = "cores: 1\n\n[PENDING]\ncores: many\nmemory: 64\n"
    config = parse(start)
    assert "line 4: key 'cores'" in config.fault_summary
    config.check_complete()
    assert (config.applied().cores, config.applied().memory_mib) == (1, 64)
    assert "cores: many" in text(config.applied())
    assert text(reverted(config, {"cores"})) == start.replace("cores: many\n", "")
    assert text(staged(config, ConfigChange({"cores": "2"}))) == start.replace("many", "2")


WAITING = "local:100/vm-100-disk-1.raw,size=1G"
SECOND_VOLUME = "local:100/vm-100-disk-2.raw,size=1G"


def test_replacing_a_pending_disk_leaves_its_first_volume_unused() -> None:
    """A second ``qm set --sata0 local:4`` creates a second volume, and the first must not be orphaned."""
    waiting = staged(parse(BASE), ConfigChange({"sata0": WAITING}))
    config = staged(waiting, ConfigChange({"sata0": SECOND_VOLUME}))
    assert (config.pending.changes["sata0"], config.settings["unused0"]) == (
        SECOND_VOLUME,
        WAITING.partition(",")[0],
    )
    assert "unused0" not in staged(waiting, ConfigChange({"sata0": f"{WAITING},ssd=1"})).settings


def test_deleting_a_pending_disk_leaves_its_volume_unused() -> None:
    waiting = staged(parse(BASE), ConfigChange({"sata0": WAITING}))
    config = staged(waiting, ConfigChange({}, frozenset({"sata0"})))
    assert (bool(config.pending), config.settings["unused0"]) == (False, WAITING.partition(",")[0])


def test_a_pending_disk_that_is_replaced_while_the_guest_is_off_is_kept_too() -> None:
    waiting = staged(parse(BASE), ConfigChange({"sata0": WAITING}))
    config = applied_to_stopped(waiting, ConfigChange({"sata0": SECOND_VOLUME}))
    assert (config.settings["sata0"], config.settings["unused0"]) == (
        SECOND_VOLUME,
        WAITING.partition(",")[0],
    )
    config = applied_to_stopped(waiting, ConfigChange({"cores": "2"}))
    assert config.settings["sata0"] == WAITING and "unused0" not in config.settings
