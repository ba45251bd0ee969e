import asyncio
import stat
import threading
from pathlib import Path

import pytest
from memory_store import MemoryStore
from patient_loop import fast_forward

from kvorum.api.access import GeneratedPassword, PamRealm, PveRealm, Realms, realms, stored_password
from kvorum.api.access.realms import is_usable_hash, pam_service, verify_password
from kvorum.core.errors import AuthenticationError, DeadlineExceeded, KvorumError


def test_a_password_is_made_once_and_kept_for_its_owner_alone(tmp_path: Path) -> None:
    file = tmp_path / "state" / "login-password"
    password = stored_password(file)
    assert len(password) >= 16
    assert stored_password(file) == password
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


async def test_only_the_right_user_and_password_get_in() -> None:
    realms = Realms([GeneratedPassword("secret")], lambda name: None)
    await realms.check("root@pam", "secret")
    for user, password in (
        ("root@pam", "Secret"),
        ("joe@pam", "secret"),
        ("root@pve", "secret"),
        ("root", "secret"),
        ("@pam", "secret"),
        ("root@pam", ""),
        ("root@pam", "\ud800"),
    ):
        with pytest.raises(AuthenticationError, match="authentication failure"):
            await realms.check(user, password)


async def test_pam_refuses_a_user_that_does_not_exist() -> None:
    with pytest.raises(AuthenticationError, match="authentication failure"):
        await PamRealm("other").check("nobody-by-this-name", "x")
    with pytest.raises(AuthenticationError):
        await PamRealm("other").check("root", "x\0y")


async def test_a_hanging_pam_module_blocks_only_a_few_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    module_answers, started = threading.Event(), list[str]()

    def hang(user: str, password: str, service: str) -> bool:
        started.append(user)
        return module_answers.wait(30)

    monkeypatch.setattr("kvorum.api.access.realms._pam_authenticate", hang)
    monkeypatch.setattr("kvorum.api.access.realms._MAX_PARALLEL_PAM_CHECKS", 2)
    realm = PamRealm("other")
    try:
        fast_forward(400)
        for _ in range(4):
            with pytest.raises(DeadlineExceeded):
                await realm.check("joe", "x")
        fast_forward(1)
        assert len(started) <= 2
    finally:
        module_answers.set()
    await asyncio.gather(*(realm.check("joe", "x") for _ in range(4)))


def test_kvorums_pam_service_is_used_if_it_exists(tmp_path: Path) -> None:
    assert pam_service(tmp_path) == "login"
    (tmp_path / "kvorum").write_text("@include common-auth\n")
    assert pam_service(tmp_path) == "kvorum"


async def test_a_failure_to_set_a_system_password_is_reported_without_the_password() -> None:
    with pytest.raises(KvorumError) as caught:
        await PamRealm("other").change_password("nobody-by-this-name", "hunter2-hunter2", "root@pam")
    assert "hunter2" not in str(caught.value)
    for user, password in (("a:b", "long enough"), ("a\nroot", "long enough"), ("", "x"), ("a", "x\nroot:y")):
        with pytest.raises(KvorumError, match="control characters"):
            await PamRealm("other").change_password(user, password, "root@pam")


@pytest.mark.parametrize(
    ("password", "hashed"),
    [  # from ``openssl passwd``; the last one is from Perl's ``crypt``
        ("Hello world!", "$5$ab+c/d$698Pxuyq4vj3fTX0/6qtU.YMC5HdFKAUqk4Yl50vTkC"),
        (
            "Grüße",
            "$6$rounds=1400$another$5NsD/owIED9UwjDYfDizF9A9cdAFOW72axwWehUnLj3dWZBZy0aJaSh6.LUZUHQN/5T/N1OG26q"
            "9j5LAOx/tJ.",
        ),
        ("Hello world!", "$y$j9T$F5Jx5fExrKuPp53xLKQ..1$42RgPIrXdXSEEs77lDi/4IqKVqFBAVaHJkzw5uD1r57"),
    ],
)
def test_a_hash_of_crypt_matches_only_its_password(password: str, hashed: str) -> None:
    assert is_usable_hash(hashed) and verify_password(hashed, password)
    assert not verify_password(hashed, f"{password}\0more")
    assert not verify_password(hashed, password[:-1])
    assert not verify_password(hashed.rpartition("$")[0], password)


async def test_realm_pve_knows_its_users_and_takes_no_damaged_hash() -> None:
    store = MemoryStore()
    await store.write("user.cfg", "user:joe@pve:1:0:::::\n")
    await store.write("priv/shadow.cfg", "old:$5$abc$def:\nbroken:x:\n")
    realm = PveRealm(store)
    await realm.change_password("joe", "correct horse", "root@pam")
    await realm.check("joe", "correct horse")
    for user, password in (
        ("joe", "wrong"),
        ("old", "abc"),
        ("broken", "x"),
        ("none", ""),
        ("joe", "\ud800"),
    ):
        with pytest.raises(AuthenticationError, match="authentication failure"):
            await realm.check(user, password)
    with pytest.raises(KvorumError, match="no such user"):
        await realm.change_password("none", "correct horse", "root@pam")


async def test_abandoned_logins_and_new_passwords_use_only_two_threads(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each hash takes 64 MiB, and a daemon has hundreds of threads."""
    threads, release = set[int](), threading.Event()

    def slow(*_: str) -> str:
        threads.add(threading.get_ident())
        release.wait(30)
        return ""

    monkeypatch.setattr(realms, "hash_password", slow)
    monkeypatch.setattr(realms, "verify_password", slow)
    monkeypatch.setattr(realms, "_dummy_hash", str)
    realm = PveRealm(MemoryStore("n1"))
    for _ in range(4):
        login = asyncio.create_task(realm.check("joe", "wrong"))
        await asyncio.sleep(0)
        login.cancel()
        await asyncio.wait([login])
    release.set()
    await asyncio.gather(*(realms.new_hash("new") for _ in range(8)))
    assert len(threads) <= 2
