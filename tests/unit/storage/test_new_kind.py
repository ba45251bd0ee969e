"""Tests that a class and its line in ``KINDS`` are enough to add a kind of storage."""

from __future__ import annotations

from pathlib import Path

import pytest
from storage_api import World

from kvorum.core.errors import ParameterError
from kvorum.storage import StorageError
from kvorum.storage.config import KEYS
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.registry import KINDS, entry_of
from kvorum.storage.model import Secret, Setting, StorageStatus
from kvorum.storage.passwords import SECRETS

CLOUD = {"type": "cloud", "storage": "sky", "bucket": "b1", "account": "anna", "password": "cat"}


class CloudStorage(DirectoryStorage):
    type = "cloud"
    settings = (Setting("path"), Setting("bucket", fixed=True), Setting("account"))
    default_content = "iso"
    secrets = (Secret("password", needs=("account",)),)
    encrypted = True

    @classmethod
    def default_path(cls, entry):
        return f"/cloud/{entry.id}"

    @classmethod
    def is_on_server(cls, entry):
        return True

    @classmethod
    def open(cls, entry, resources):
        storage = cls(entry)
        storage.password = resources.password(entry.id, "password")
        return storage

    async def activate(self):
        assert self.password == "cat"

    def status_blocking(self):
        return StorageStatus(total=0, used=0, avail=0)

    @classmethod
    async def try_secrets(cls, entry, resources, secrets, *, is_new):
        if secrets["password"] != "cat":
            raise StorageError("wrong password")


@pytest.fixture
async def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setitem(KINDS, "cloud", CloudStorage)
    world = World(tmp_path)
    await world.call("POST", "/storage", CLOUD)
    return world


async def test_a_new_kind_gets_its_defaults_and_its_password(world: World) -> None:
    storage = world.storages.get("sky")
    assert (storage.entry.path, storage.entry.content, storage.entry.shared) == ("/cloud/sky", ("iso",), True)
    assert storage.password == "cat"


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"bucket": "b2"}, "can only be set when"),
        ({"delete": "password"}, "a cloud storage needs a password"),
        ({"delete": "account", "password": "cat"}, "a cloud storage with a 'account'"),
        ({"server-password": "cat"}, "only a restic storage with a 'username'"),
        ({"password": "dog"}, "wrong password"),
    ],
)
async def test_the_api_follows_the_rules_of_a_new_kind(world: World, change: dict, cause: str) -> None:
    with pytest.raises((ParameterError, StorageError), match=cause):
        await world.call("PUT", "/storage/sky", change)


@pytest.mark.parametrize("name", sorted(KINDS))
def test_a_kind_declares_facts_only_about_its_own_settings(name: str) -> None:
    kind = KINDS[name]
    assert kind.type == name
    required_keys = [key for secret in kind.secrets for key in secret.needs]
    keys = [setting.key for setting in kind.settings]
    assert set(required_keys) <= set(keys) <= KEYS and len(keys) == len(set(keys))
    assert {secret.key for secret in kind.secrets} <= set(SECRETS)
    assert set(kind.default_content.split(",")) <= set(kind.supported_content)


def test_an_unsupported_type_has_the_defaults() -> None:
    entry = entry_of("glusterfs", "g", {"volume": "pve"})
    assert (entry.path, entry.content, entry.shared) == ("", ("images", "rootdir"), False)
