"""One problem lists what an upgrade or a move has left open, and one command closes it."""

from __future__ import annotations

from pathlib import Path

import pytest
from built import daemon_in
from memory_store import MemoryStore

from kvorum.api.declaration import Identity
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.monitoring.problems import openings as listing
from kvorum.store import Edit, edit_files, openings

PATH = "/kvorum/cluster/openings"


def _close(edit: Edit, name: str) -> None:
    if name == "stuck":
        raise KvorumError("move its guests first")
    edit.write(f"priv/ha-fence/{name}", "shut")


DOOR = openings.Kind(
    "door",
    ("priv/ha-fence",),
    lambda edit, name: f"door {name}" if edit.text(f"priv/ha-fence/{name}") == "open" else None,
    _close,
)


@pytest.fixture
async def store(monkeypatch: pytest.MonkeyPatch) -> MemoryStore:
    monkeypatch.setattr(listing, "KINDS", (DOOR,))
    store = MemoryStore("n1")

    def upgrade(edit: Edit) -> None:
        edit.write("priv/ha-fence/chosen", "open")
        for name in ("stuck", "a", "b"):
            edit.write(f"priv/ha-fence/{name}", "open")
            openings.record(edit, DOOR, name)

    await edit_files(store, upgrade, who="root@pam")
    return store


def named(store: MemoryStore) -> list[object]:
    return [problem.values["settings"] for problem in listing.problems(store)]


async def test_one_problem_lists_the_recorded_settings_and_no_users_choice(store: MemoryStore) -> None:
    assert named(store) == ["door stuck, door a, door b"]
    await store.write("priv/ha-fence/a", "shut")
    await edit_files(store, listing.forget_changed, who="root@pam")
    await store.write("priv/ha-fence/a", "open")
    assert named(store) == ["door stuck, door b"]


async def test_closing_does_what_it_can_and_fails_for_the_rest(store: MemoryStore, tmp_path: Path) -> None:
    daemon = daemon_in(tmp_path, store)

    async def call(verb: str, **parameters: str) -> object:
        return await daemon.caller.call(
            daemon.router.match(verb, PATH), Identity("root@pam"), list(parameters.items())
        )

    with pytest.raises(ParameterError, match="'door:chosen' is not open"):
        await call("POST", id="door:chosen")
    await call("DELETE", id="door:b")
    with pytest.raises(Conflict, match="door stuck stays open: move its guests first"):
        await call("POST")
    texts = {name: Edit(store).text(f"priv/ha-fence/{name}") for name in store.names("priv/ha-fence")}
    assert texts == {"a": "shut", "b": "open", "chosen": "open", "stuck": "open"}
    await call("DELETE", id="door:stuck")
    assert not named(store) and store.read(openings.FILE) is None
