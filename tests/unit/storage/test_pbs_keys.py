"""Tests how the encryption keys of a ``pbs`` storage are set, kept and found."""

import base64
import hashlib
import json

import pytest
from backup_server import SECRET, backup_server, fingerprint_of, key_file, master_key
from memory_store import MemoryStore
from storage_api import ROUTER, World

from kvorum.api.declaration import Identity
from kvorum.cli.failures import UsageFailure
from kvorum.cli.file_parameters import resolve_files
from kvorum.core.errors import ParameterError
from kvorum.storage import StorageError
from kvorum.storage.kinds.pbs import keyring
from kvorum.storage.kinds.pbs.keys import Key, KeyFile
from kvorum.store import edit_files

A, B = (hashlib.sha256(name).digest() for name in (b"a", b"b"))
FILE, CONTENT = "priv/storage/pbs.enc", "/nodes/n1/storage/pbs/content"


@pytest.fixture
def world(tmp_path):
    return World(tmp_path)


@pytest.fixture
def server(tmp_path):
    with backup_server(tmp_path / "server") as server:
        yield server


async def ask(world, verb, path, parameters=None):
    pairs = [(key, str(value)) for key, value in (parameters or {}).items()]
    return await world.caller.answer(ROUTER.match(verb, path), Identity("root@pam"), pairs)


def secrets_in(store):
    return {KeyFile.parse(text).data for path, text in keyring.saved(store).items() if path.endswith(".enc")}


async def test_a_generated_key_is_shown_once_and_no_command_loses_a_key(world, server):
    added = await ask(world, "POST", "/storage", server.settings(**{"encryption-key": "autogen"}))
    assert added.result["config"] == {"encryption-key": world.text(FILE)}
    assert f"save a copy of /etc/pve/{FILE} outside the cluster" in added.warnings[0]
    file = json.loads(world.text(FILE))
    first = base64.b64decode(file["data"])
    assert (file["kdf"], file["fingerprint"]) == (None, fingerprint_of(first))
    shown = await world.call("GET", "/storage/pbs")
    assert shown["encryption-key"] == fingerprint_of(first) and file["data"] not in world.text("storage.cfg")
    assert not (await ask(world, "PUT", "/storage/pbs", {"encryption-key": file["fingerprint"]})).warnings

    known = {first}
    for verb, parameters in (
        ("PUT", {"encryption-key": "autogen"}),
        ("PUT", {"encryption-key": key_file(A)}),
        ("PUT", {"delete": "encryption-key"}),
        ("PUT", {"encryption-key": key_file(B)}),
        ("PUT", {"encryption-key": ""}),
        ("PUT", {"encryption-key": "autogen"}),
        ("DELETE", {}),
    ):
        had_key = world.text(FILE) is not None
        answer = await ask(world, verb, "/storage/pbs", parameters)
        assert had_key == any("is now in /etc/pve/priv/storage/old-keys/pbs." in w for w in answer.warnings)
        assert ("config" in (answer.result or {})) == ("autogen" in parameters.values())
        assert ("encryption-key" in world.text("storage.cfg")) == (world.text(FILE) is not None)
        assert known <= (known := secrets_in(world.store))
    await ask(world, "POST", "/storage", server.settings(storage="other"))
    await ask(world, "PUT", "/storage/other", {"delete": "encryption-key"})
    found = world.storages.get("other").keyring
    assert (
        len(known) == 5 and {key.secret for key in found.trust_at(1).keys} == known and found.present is None
    )


async def test_a_datastore_that_is_added_again_gets_its_key_back_under_any_name(world, server):
    await ask(world, "POST", "/storage", server.settings(**{"encryption-key": key_file(A)}))
    await ask(world, "DELETE", "/storage/pbs")
    added = await ask(world, "POST", "/storage", server.settings(storage="again"))
    assert world.storages.get("again").keyring.present.key.secret == A
    assert "config" not in added.result and any("uses the encryption key" in w for w in added.warnings)
    await ask(world, "DELETE", "/storage/again")
    await ask(world, "POST", "/storage", server.settings(**{"encryption-key": key_file(B)}))
    assert world.storages.get("pbs").keyring.present.key.secret == B


async def test_a_storage_that_is_added_again_without_its_key_says_so(world, server):
    assert not (await ask(world, "POST", "/storage", server.settings())).warnings
    await ask(world, "PUT", "/storage/pbs", {"encryption-key": key_file(A)})
    await ask(world, "PUT", "/storage/pbs", {"delete": "encryption-key"})
    await ask(world, "DELETE", "/storage/pbs")
    (warning,) = (await ask(world, "POST", "/storage", server.settings())).warnings
    assert "are not encrypted" in warning
    assert KeyFile.parse(world.text(warning.partition("/etc/pve/")[2].rstrip("'"))).key.secret == A


async def test_a_new_storage_uses_the_key_that_is_in_place_and_does_not_show_it(world, server):
    await world.store.write(FILE, key_file(A))
    assert (await ask(world, "POST", "/storage", server.settings())).result.keys() == {"storage", "type"}
    assert f"encryption-key {fingerprint_of(A)}" in world.text("storage.cfg")
    assert world.text(FILE) == key_file(A)


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        ({"encryption-key": SECRET}, "it is not a key file"),
        ({"encryption-key": key_file(A, kdf={"Scrypt": {"n": 65536}})}, "change-passphrase COPY --kdf none"),
        ({"encryption-key": key_file(A[:31])}, "31 bytes instead of 32"),
        ({"encryption-key": key_file(A, fingerprint=fingerprint_of(B))}, "does not match"),
        ({"master-pubkey": "x"}, "also set 'encryption-key'"),
        ({"encryption-key": "autogen", "master-pubkey": "x"}, "not a public RSA key"),
    ],
    ids=range(6),
)
async def test_an_unusable_key_is_refused_and_not_repeated(world, server, change, sentence):
    with pytest.raises(ParameterError) as refusal:
        await ask(world, "POST", "/storage", server.settings(**change))
    (text,) = refusal.value.errors.values()
    assert sentence in text and SECRET not in text and base64.b64encode(A[:30]).decode() not in text
    assert world.text("storage.cfg") is None and not keyring.saved(world.store)


async def test_a_key_never_reaches_the_settings_of_another_kind(world):
    await world.store.write("storage.cfg", "glusterfs: files\n\tcontent iso\n")
    with pytest.raises(ParameterError, match="only a pbs storage"):
        await ask(world, "PUT", "/storage/files", {"encryption-key": key_file(A)})


@pytest.mark.parametrize(
    ("options", "text", "sentence"),
    [
        ({"encryption-key": fingerprint_of(A)}, "", "pbs.enc: it is missing"),
        ({"encryption-key": "1"}, "", "pbs.enc: it is missing"),
        ({"encryption-key": fingerprint_of(A)}, key_file(B), "but storage.cfg names"),
        ({}, "{}", "it is not a key file"),
        ({"encryption-key": "1", "master-pubkey": "1"}, key_file(A), "pbs.master.pem: it is missing"),
    ],
    ids=range(5),
)
async def test_a_storage_that_should_encrypt_is_unusable_without_its_key(
    world, server, options, text, sentence
):
    await world.store.write("storage.cfg", server.section(**options))
    await world.store.write("priv/storage/pbs.pw", SECRET)
    await world.store.write(FILE, text)
    with pytest.raises(StorageError, match=sentence):
        world.storages.get("pbs")
    master = base64.b64encode(master_key()[1].encode()).decode() if "master-pubkey" in options else ""
    await ask(world, "PUT", "/storage/pbs", {"encryption-key": key_file(A), "master-pubkey": master})
    assert await world.call("GET", CONTENT) == []
    assert not text or text in keyring.saved(world.store).values()


async def test_backups_must_be_signed_exactly_while_their_storage_had_a_key(world, server):
    def history(edit):
        keyring.install(edit, "pbs", KeyFile.new(A, 100).render(), 100)
        keyring.retire(edit, "pbs", 200)
        keyring.install(edit, "pbs", KeyFile.new(B, 300).render(), 300)
        keyring.install(edit, "other", KeyFile.new(B, 10).render(), 10)
        keyring.retire(edit, "other", 1000)

    await ask(world, "POST", "/storage", server.settings())
    await edit_files(world.store, history, who="root@pam")
    found = world.storages.get("pbs").keyring
    assert [at for at in (50, 150, 250, 350) if found.trust_at(at).must_be_signed] == [150, 350]


async def test_a_retired_key_is_trusted_only_for_the_backups_before_its_end(world, server):
    def history(edit):
        keyring.install(edit, "pbs", KeyFile.new(A, 100).render(), 100)
        keyring.install(edit, "pbs", KeyFile.new(B, change).render(), change)

    def trusted(time):
        return {key.secret for key in world.storages.get("pbs").keyring.trust_at(time).keys}

    change = 1_700_000_000
    await ask(world, "POST", "/storage", server.settings())
    await edit_files(world.store, history, who="root@pam")
    assert [trusted(change + later) for later in (-1, 1, 3600)] == [{A, B}, {A, B}, {B}]
    await world.store.write(f"{keyring.OLD_KEYS}/of-the-laptop.enc", key_file(A))
    assert trusted(change + 3600) == {A, B}


def test_a_huge_file_is_not_sent_as_a_key():
    with pytest.raises(UsageFailure, match="has more than 1 MiB; give the right file"):
        resolve_files("pvesm", {"encryption-key": "/dev/zero"})


async def test_a_joining_node_brings_its_keys_and_replaces_none():
    node, cluster = MemoryStore("n2"), MemoryStore("n1")
    secrets = [bytes([n]) * 32 for n in range(6)]
    for name, secret in zip(("own", "same", "lost", "old-keys/x.5"), secrets, strict=False):
        await node.write(f"priv/storage/{name}.enc", key_file(secret))
    for name, secret in zip(("same", "old-keys/x.5"), secrets[4:], strict=True):
        await cluster.write(f"priv/storage/{name}.enc", key_file(secret))
    for _ in range(2):  # an interrupted join repeats this
        await edit_files(cluster, lambda edit: keyring.bring(edit, keyring.saved(node), ["own"]), who="test")
    files = keyring.saved(cluster)
    assert secrets_in(cluster) == set(secrets) and len(files) == 6
    assert [files[f"priv/storage/{id}.enc"] for id in ("own", "same")] == [
        key_file(secrets[n]) for n in (0, 4)
    ]


@pytest.mark.parametrize(
    "text",
    [
        key_file(A, hint="ü", fingerprint=fingerprint_of(A).upper()),
        f"\ufeff{json.dumps(json.loads(key_file(A)), indent=2)}\n".replace("\n", "\r\n"),
        f"-----BEGIN PROXMOX BACKUP KEY-----\n{key_file(A)}\n-----END PROXMOX BACKUP KEY-----\n",
        json.dumps({"kdf": None, "data": base64.b64encode(A).decode()}),
    ],
    ids=range(4),
)
def test_a_key_file_is_read_as_people_keep_it(text):
    file = KeyFile.parse(text)
    assert file.key == Key(A) and repr(file) == f"KeyFile(Key({fingerprint_of(A)[:23]}))"


def test_a_command_takes_a_key_only_from_a_file(tmp_path):
    (file := tmp_path / "key").write_text(key_file(A))
    for value, sent in ((str(file), key_file(A)), ("autogen", "autogen")):
        assert resolve_files("pvesm", {"encryption-key": value}) == {"encryption-key": sent}
    file.write_text("")
    for value, sentence in (
        (key_file(A), "give the name of the key's file"),
        (str(file), "is empty"),
        ("", "--delete encryption-key"),  # an unset variable in a script
    ):
        with pytest.raises(UsageFailure, match=sentence) as refusal:
            resolve_files("pvesm", {"encryption-key": value})
        assert "data" not in str(refusal.value)
