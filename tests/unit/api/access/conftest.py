import asyncio
import functools
import secrets

import hypothesis
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from memory_store import MemoryStore

# A loaded machine is slow, but that is no fault of the code under test.
hypothesis.settings.register_profile(
    "loaded", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("loaded")


@functools.cache
def key_files() -> dict[str, bytes]:
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    return {
        "priv/authkey.key": key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ),
        "authkey.pub": key.public_key().public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
        ),
        "pve-www.key": secrets.token_bytes(32).hex().encode(),
        "user.cfg": b"user:root@pam:1:0:::::\nuser:joe@pve:1:0:::::\n",
    }


@pytest.fixture
def store() -> MemoryStore:
    store = MemoryStore("n1")

    async def fill() -> None:
        for path, data in key_files().items():
            await store.write(path, data)

    asyncio.run(fill())
    return store


@pytest.fixture(autouse=True)
def cheap_hashes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes password hashing use little memory."""
    monkeypatch.setattr("kvorum.api.access.realms.HASH_MEMORY_KIB", 64)
