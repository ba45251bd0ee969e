"""Tests how a guest's configuration records snapshots, and how each step changes it."""

from __future__ import annotations

import pytest
from work_done import lines_run

from kvorum.core.guest_errors import GuestConfigError, GuestError
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.snapshot_tree import Step
from kvorum.guests.model.vm_config import VmConfig

TEXT = """#notes of the guest
boot: order=scsi0
memory: 512
name: web
parent: two
scsi0: local:100/vm-100-disk-0.qcow2,size=4G
scsi1: local:100/vm-100-disk-2.qcow2,size=1G
unused0: local:100/vm-100-disk-3.qcow2
vmgenid: 11111111-1111-1111-1111-111111111111

[PENDING]
scsi5: local:100/vm-100-disk-5.qcow2,size=1G

[one]
#the first %25
boot: order=scsi0
memory: 256
scsi0: local:100/vm-100-disk-0.qcow2,size=2G
scsi1: local:100/vm-100-disk-1.qcow2,size=1G
snaptime: 1000

[two]
memory: 512
parent: one
runningmachine: pc-i440fx-10.0
scsi0: local:100/vm-100-disk-0.qcow2,size=4G
scsi2: local:iso/x.iso,media=cdrom
snaptime: 2000
vmgenid: 11111111-1111-1111-1111-111111111111
vmstate: local:100/vm-100-state-two.raw
"""


def config(text: str = TEXT) -> VmConfig:
    return VmConfig.parse(100, text)


def section(config: VmConfig, name: str) -> dict[str, str]:
    return dict(tree.snapshot(config, name).settings)


def test_all_sections_but_the_special_ones_are_snapshots() -> None:
    snapshots = tree.snapshots(config(TEXT + "\n[special:cloudinit]\nciuser: x\n"))
    assert set(snapshots) == {"one", "two"}
    assert snapshots["one"].description == "the first %\n"
    assert snapshots["two"].memory is not None
    assert set(snapshots["two"].disks) == {"scsi0"}, "a CD is not a part of it"


def test_the_list_has_the_tree_and_the_guests_position_in_it() -> None:
    assert tree.rows(config(), "d1", True) == [
        {"name": "one", "description": "the first %\n", "vmstate": False, "snaptime": 1000},
        {"name": "two", "description": "", "vmstate": True, "snaptime": 2000, "parent": "one"},
        {"name": "current", "description": "You are here!", "digest": "d1", "running": 1, "parent": "two"},
    ]


@pytest.mark.parametrize("name", ["current", "Current", "pending", "one", "1st", "a b", "x", "a" * 41])
def test_an_invalid_name_is_refused(name: str) -> None:
    with pytest.raises(GuestError, match=name[:5]):
        tree.check_name(config(), name)


def test_a_snapshot_is_recorded_before_it_is_complete_and_has_the_settings_of_its_time() -> None:
    recorded = tree.begun(config(), "three", 3000, "notes\nof it")
    assert recorded.lock == "snapshot" and recorded.text("parent") == "two"
    assert section(recorded, "three") == {
        "boot": "order=scsi0",
        "memory": "512",
        "name": "web",
        "parent": "two",
        "scsi0": "local:100/vm-100-disk-0.qcow2,size=4G",
        "scsi1": "local:100/vm-100-disk-2.qcow2,size=1G",
        "snapstate": "prepare",
        "snaptime": "3000",
        "vmgenid": "11111111-1111-1111-1111-111111111111",
    }
    complete = tree.taken(recorded, "three", {"vmstate": "local:100/vm-100-state-three.raw"})
    assert complete.lock is None and complete.text("parent") == "three"
    assert "snapstate" not in section(complete, "three")
    assert tree.snapshot(complete, "three").description == "notes\nof it\n"
    assert complete.pending == config().pending


def test_an_aborted_snapshot_restores_the_exact_previous_text() -> None:
    recorded = tree.begun(config(), "three", 3000, "notes")
    assert tree.without_incomplete(recorded, "three").document.render() == config().document.render()


def test_sections_are_in_the_known_order() -> None:
    recorded = tree.begun(config(), "alpha", 3000, "")
    assert recorded.document.sections == ("PENDING", "alpha", "one", "two")
    assert tree.begun(recorded, "oz", 1, "").document.sections == ("PENDING", "alpha", "one", "oz", "two")


def test_a_rollback_restores_the_settings_and_loses_no_volume() -> None:
    marked = tree.marked(config(), "one", Step.ROLL_BACK)
    assert marked.lock == "rollback" and tree.snapshot(marked, "one").step is Step.ROLL_BACK
    after = tree.rolled_back(marked, "one", "2" * 8 + "-2222-2222-2222-" + "2" * 12)
    assert after.settings == {
        "boot": "order=scsi0",
        "memory": "256",
        "parent": "one",
        "scsi0": "local:100/vm-100-disk-0.qcow2,size=2G",
        "scsi1": "local:100/vm-100-disk-1.qcow2,size=1G",
        "unused0": "local:100/vm-100-disk-3.qcow2",
        "unused1": "local:100/vm-100-disk-2.qcow2",
        "unused2": "local:100/vm-100-disk-5.qcow2",
    }
    assert not after.pending and after.lock is None
    assert after.document.description == "notes of the guest\n"
    assert section(after, "one") == section(config(), "one")


@pytest.mark.parametrize(("in_snapshot", "current"), [("", "1"), ("0", "1"), ("1", "0"), ("1", "")])
def test_a_rollback_keeps_the_present_protection(in_snapshot: str, current: str) -> None:
    current_line, snapshot_line = (
        f"protection: {value}\n" if value else "" for value in (current, in_snapshot)
    )
    after = tree.rolled_back(config(f"{current_line}\n[one]\n{snapshot_line}snaptime: 1000\n"), "one", "")
    assert after.text("protection") == current


def test_a_rollback_gives_the_guest_a_new_generation_id() -> None:
    new = "22222222-2222-2222-2222-222222222222"
    assert tree.rolled_back(config(), "two", new).text("vmgenid") == new


def test_a_rollback_reattaches_an_unused_volume_that_was_a_drive() -> None:
    text = TEXT.replace("vm-100-disk-3.qcow2", "vm-100-disk-1.qcow2")
    after = tree.rolled_back(config(text), "one", "")
    assert "vm-100-disk-1" in after.text("scsi1")
    assert all("vm-100-disk-1" not in disk.file for disk in after.unused.values())


def test_an_invalid_section_is_named_before_anything_is_done() -> None:
    with pytest.raises(GuestConfigError, match="memory"):
        tree.rolled_back(config(TEXT.replace("memory: 256", "memory: lots")), "one", "")


def test_children_of_a_deleted_snapshot_get_its_parent() -> None:
    text = TEXT + "\n[three]\nparent: two\nsnaptime: 3000\nscsi0: local:100/vm-100-disk-0.qcow2,size=4G\n"
    after = tree.deleted(tree.marked(config(text), "two", Step.DELETE), "two")
    assert set(tree.snapshots(after)) == {"one", "three"}
    assert section(after, "three")["parent"] == "one"
    assert after.text("parent") == "one" and after.lock is None


def test_deleting_the_first_leaves_its_children_without_a_parent_and_its_own_volume_unused() -> None:
    after = tree.deleted(config(), "one")
    assert "parent" not in section(after, "two") and after.text("parent") == "two"
    assert {disk.file for disk in after.unused.values()} == {
        "local:100/vm-100-disk-3.qcow2",
        "local:100/vm-100-disk-1.qcow2",
    }


def test_deleting_the_only_one_leaves_no_trace() -> None:
    recorded = tree.begun(config("memory: 64\nscsi0: local:100/vm-100-disk-0.qcow2\n"), "only", 1, "x")
    complete = tree.taken(recorded, "only", {})
    after = tree.deleted(tree.marked(complete, "only", Step.DELETE), "only")
    assert after.document.render() == "memory: 64\nscsi0: local:100/vm-100-disk-0.qcow2\n"


def test_notes_change_and_nothing_else() -> None:
    after = tree.described(config(), "one", "other words")
    assert tree.snapshot(after, "one").description == "other words\n"
    assert section(after, "one") == section(config(), "one")


def test_destroying_a_guest_removes_its_snapshots_and_their_volumes() -> None:
    assert [str(volume) for volume in own_volumes(config())] == [
        "local:100/vm-100-disk-0.qcow2",
        "local:100/vm-100-disk-2.qcow2",
        "local:100/vm-100-disk-3.qcow2",
        "local:100/vm-100-disk-5.qcow2",
        "local:100/vm-100-disk-1.qcow2",
        "local:100/vm-100-state-two.raw",
    ]


def with_snapshots(count: int) -> str:
    main = TEXT.partition("\n[PENDING]")[0].replace("parent: two", f"parent: s{count - 1}")
    sections = (
        f"\n[s{number}]\n#notes\nmemory: 512\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n"
        f"parent: s{number - 1}\nscsi0: local:100/vm-100-disk-0.qcow2,size=4G\nsnaptime: {1000 + number}\n"
        for number in range(count)
    )
    return "".join([main, *sections])


def test_the_work_for_the_list_of_snapshots_grows_linearly() -> None:
    """Reading a snapshot must parse only its own lines, and not the whole file."""

    def work(count: int) -> int:
        many = config(with_snapshots(count))
        lines = lines_run(lambda: (tree.rows(many, "", False), own_volumes(many)))
        assert len(tree.rows(many, "", False)) == count + 1 and len(own_volumes(many)) == 3
        return lines

    assert work(400) < 9 * work(50)


def test_an_unfinished_step_is_seen_without_reading_the_snapshots() -> None:
    assert not tree.unsettled(config())
    for step in Step:
        assert tree.unsettled(tree.marked(config(), "one", step))


@pytest.mark.parametrize("line", ["#snapstate: prepare", "name: snapstate", "[one]\n# see snapstate"])
def test_the_word_snapstate_in_a_text_is_no_unfinished_step(line: str) -> None:
    assert not tree.unsettled(VmConfig.parse(100, f"memory: 64\n{line}\n"))


def test_two_sections_of_one_name_are_read_as_one() -> None:
    document = Document.parse("a: 1\n[x]\n#first\nb: 2\n[y]\nc: 3\n[x]\n#second\nd: 4\n")
    assert {key: (setting.value, setting.line) for key, setting in document.settings("x").items()} == {
        "b": ("2", 4),
        "d": ("4", 9),
    }
    assert document.sections == ("x", "y") and document.section_description("x") == "first\nsecond\n"


def test_a_change_of_all_snapshots_takes_linear_work() -> None:
    old, new = "old:vm-100-disk-0", "new:vm-100-disk-0"

    def work(count: int) -> int:
        many = config("[top]\n" + "".join(f"[s{n}]\nparent: top\nscsi0: {old}\n" for n in range(count)))

        def change() -> None:
            text = tree.with_volumes_renamed(tree.deleted(many, "top"), {old: new}).document.render()
            assert text == "".join(f"[s{n}]\nscsi0: {new}\n" for n in range(count))

        return lines_run(change)

    assert work(160) < 10 * work(20)


def test_notes_of_very_many_lines_stay_whole_in_few_lines() -> None:
    notes = "\n= %0A =41 ä\r \n" * 4000
    after = config(tree.described(config().edit({"description": notes}), "one", notes).document.render())
    assert after.document.description == tree.snapshot(after, "one").description == notes
    assert len(after.document.lines) <= 3001


def test_a_snapshot_keeps_its_expiry_and_passes_it_on_to_no_other() -> None:
    begun = tree.begun(config(), "auto", 3000, "", tree.expiry("auto", job="hourly"))
    after = tree.rolled_back(tree.taken(begun, "auto", {}), "auto", "new")
    after = tree.taken(tree.begun(after, "mine", 4000, ""), "mine", {})
    assert tree.snapshot(after, "auto").job == "hourly"
    assert tree.EXPIRY not in {**after.settings, **section(after, "mine")}
