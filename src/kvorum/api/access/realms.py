"""Defines the realms, which check passwords. The suffix of a user id (``name@realm``) selects the realm."""

from __future__ import annotations

import asyncio
import functools
import hmac
import re
import secrets
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kvorum.api.access.changes import Draft, change
from kvorum.api.access.files.secrets_cfg import SHADOW, Shadow
from kvorum.core import programs
from kvorum.core.errors import AuthenticationError, DeadlineExceeded, KvorumError
from kvorum.core.programs import DEVNULL
from kvorum.store import Store

FAILURE = "authentication failure"
"""The error message for both a wrong user name and a wrong password."""

PAM_TIMEOUT_S = 20.0
_MAX_PARALLEL_PAM_CHECKS = 4
_HASHING = ThreadPoolExecutor(2, "hash")
"""The threads for all hashes. Each hash needs 64 MiB, and goes on if its caller is cancelled."""
_CRYPT = re.compile(r"\$[56y]\$[!-~]+")
"""Matches the hashes of crypt(5) with SHA-256, SHA-512 and yescrypt. A salt may have signs such as ``+``."""
_CRYPT_DATA_BYTES = 32768
"""The size of ``struct crypt_data`` in crypt.h."""
HASH_MEMORY_KIB = 64 << 10
"""The memory cost of an argon2id hash.

It follows the second recommendation of RFC 9106, section 4: 64 MiB with three passes.
"""

PAM_SERVICE = "kvorum"
"""Our PAM service. The package installs it as /etc/pam.d/kvorum."""


def pam_service(pam_directory: Path = Path("/etc/pam.d")) -> str:
    """Returns the PAM service to use: our own if the package installed it, else ``login``."""
    return PAM_SERVICE if (pam_directory / PAM_SERVICE).is_file() else "login"


class Realm(ABC):
    """The base class of all realms. ``name`` and ``comment`` appear in the login dialog."""

    def __init__(self, name: str, comment: str) -> None:
        self.name = name
        self.comment = comment

    @abstractmethod
    async def check(self, user: str, password: str) -> None:
        """Check the password of ``user`` (a name without realm).

        Raises ``AuthenticationError`` if the password is wrong, and ``DeadlineExceeded`` if the check times
        out.
        """

    async def change_password(self, user: str, password: str, who: str) -> None:
        """Set the password of ``user`` (a name without realm). Raises ``KvorumError`` if that fails."""
        raise KvorumError(f"passwords of realm '{self.name}' can't be changed here")


class PamRealm(Realm):
    """The realm of the node's Linux users. Their passwords are checked with PAM (pam(7)).

    Only a process that runs as root can check the passwords of other users.
    """

    def __init__(self, service: str | None = None) -> None:
        super().__init__("pam", "Linux PAM standard authentication")
        self._service = service or pam_service()
        self._semaphore = asyncio.Semaphore(_MAX_PARALLEL_PAM_CHECKS)

    async def check(self, user: str, password: str) -> None:
        if "\0" in user or "\0" in password:
            raise AuthenticationError(FAILURE)
        try:
            # A thread can't be killed, so it holds the semaphore until it ends, even after the timeout. This
            # limits how many threads a hanging PAM module can block.
            async with asyncio.timeout(PAM_TIMEOUT_S):
                await self._semaphore.acquire()
                call = asyncio.get_running_loop().run_in_executor(
                    None, _pam_authenticate, user, password, self._service
                )
                call.add_done_callback(lambda _: self._semaphore.release())
                is_valid = await asyncio.shield(call)
        except TimeoutError:
            raise DeadlineExceeded(f"PAM did not answer within {PAM_TIMEOUT_S:.0f} s") from None
        if not is_valid:
            raise AuthenticationError(FAILURE)

    async def change_password(self, user: str, password: str, who: str) -> None:
        """Set the user's Linux password with chpasswd(8), on this node only.

        PAM is not called directly, because its Python bindings can check passwords but not set them.
        """
        if not user or any(ord(c) < 32 or c == ":" for c in user) or any(ord(c) < 32 for c in password):
            raise KvorumError("user name and password must not contain control characters")
        line, environment = f"{user}:{password}\n".encode(), {"PATH": "/usr/sbin:/sbin:/usr/bin"}
        try:
            result = await programs.run(["chpasswd"], PAM_TIMEOUT_S, line, stdout=DEVNULL, env=environment)
        except TimeoutError as error:
            raise DeadlineExceeded(str(error)) from None
        except OSError as error:
            raise KvorumError(f"can't set the system password: chpasswd: {error.strerror}") from None
        if result.status:
            cause = result.stderr.decode(errors="replace").replace(password, "…").strip().splitlines()
            raise KvorumError(
                f"the password of '{user}' was not set: {cause[-1] if cause else 'chpasswd failed'}"
            )


def _pam_authenticate(user: str, password: str, service: str) -> bool:
    import pam  # type: ignore[import-untyped]  # imported here since it loads libpam

    return bool(pam.PamAuthenticator().authenticate(user, password, service=service, resetcreds=False))


class PveRealm(Realm):
    """The cluster's built-in realm. It keeps argon2id hashes in priv/shadow.cfg, which all nodes share."""

    def __init__(self, store: Store) -> None:
        super().__init__("pve", "Kvorum authentication server")
        self._store = store

    async def check(self, user: str, password: str) -> None:
        file = self._store.read(SHADOW)
        password_hash = Shadow.parse(file.text if file is not None else "").secrets.get(user)
        is_valid = await asyncio.get_running_loop().run_in_executor(
            _HASHING, verify_password, password_hash or _dummy_hash(), password
        )
        if not is_valid or password_hash is None:
            raise AuthenticationError(FAILURE)

    async def change_password(self, user: str, password: str, who: str) -> None:
        password_hash = await new_hash(password)

        def edit(draft: Draft) -> None:
            if f"{user}@{self.name}" not in draft.users.users:
                raise KvorumError(f"no such user ('{user}@{self.name}')")
            draft.passwords = draft.passwords.put(user, password_hash)

        await change(self._store, edit, who=who)


async def new_hash(password: str) -> str:
    """Returns the hash of a password, without blocking the event loop."""
    return await asyncio.get_running_loop().run_in_executor(_HASHING, hash_password, password)


def hash_password(password: str) -> str:
    """Returns the hash of a password (argon2id, RFC 9106). This takes about 50 ms and 64 MiB."""
    from argon2 import PasswordHasher  # imported here since pveproxy never needs it

    return PasswordHasher(memory_cost=HASH_MEMORY_KIB).hash(password.encode("utf-8", "surrogatepass"))


def is_usable_hash(password_hash: str) -> bool:
    """Returns whether a password can match a hash: Kvorum's own, or one that has come from Proxmox VE."""
    return password_hash.startswith("$argon2") or _CRYPT.fullmatch(password_hash) is not None


def _matches_crypt(password_hash: str, password: str) -> bool:
    import ctypes

    crypt = ctypes.CDLL("libcrypt.so.1").crypt_rn
    crypt.argtypes = [ctypes.c_char_p, ctypes.c_char_p, ctypes.c_char_p, ctypes.c_int]
    crypt.restype = ctypes.c_char_p
    phrase, scratch = (
        password.encode("utf-8", "surrogatepass"),
        ctypes.create_string_buffer(_CRYPT_DATA_BYTES),
    )
    result = crypt(phrase, password_hash.encode(), scratch, len(scratch))
    return b"\0" not in phrase and hmac.compare_digest(result or b"", password_hash.encode())


def verify_password(password_hash: str, password: str) -> bool:
    """Returns whether ``password`` matches ``password_hash``. See ``is_usable_hash``."""
    if _CRYPT.fullmatch(password_hash):
        verify_password(_dummy_hash(), password)  # so that the time does not tell which users have moved in
        return _matches_crypt(password_hash, password)
    from argon2 import PasswordHasher
    from argon2.exceptions import Argon2Error, InvalidHashError

    try:
        return PasswordHasher().verify(password_hash, password.encode("utf-8", "surrogatepass"))
    except (Argon2Error, InvalidHashError):
        return False


@functools.cache
def _dummy_hash() -> str:
    """Returns a dummy hash, so that refusing an unknown user takes as long as refusing a wrong password."""
    return hash_password(secrets.token_urlsafe())


class GeneratedPassword(Realm):
    """The realm that replaces PAM when ``kvorum serve`` runs without root privileges.

    Its only user, ``root@pam``, logs in with a generated password.
    """

    def __init__(self, password: str, user: str = "root") -> None:
        super().__init__("pam", "The password that 'kvorum serve' shows")
        self._user = user
        self._password = password

    async def check(self, user: str, password: str) -> None:
        matches = hmac.compare_digest(password.encode("utf-8", "replace"), self._password.encode())
        if not (matches and user == self._user):
            raise AuthenticationError(FAILURE)


def stored_password(file: Path) -> str:
    """Returns the password in ``file``.

    If the file does not exist, this generates a password and saves it there, readable only by the owner.
    """
    try:
        with file.open(encoding="ascii") as stream:
            return stream.read().strip()
    except FileNotFoundError:
        password = secrets.token_urlsafe(12)
    file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    file.touch(mode=0o600, exist_ok=False)
    file.write_text(password + "\n", encoding="ascii")
    return password


class Realms:
    """The realms that can check passwords on this node.

    ``realms`` are the built-in realms, with the default realm first. ``find`` is a function that looks up any
    other realm by name, such as an LDAP realm that an administrator has added.
    """

    def __init__(self, realms: Sequence[Realm], find: Callable[[str], Realm | None]) -> None:
        self._realms = {realm.name: realm for realm in realms}
        self._find = find

    def __iter__(self) -> Iterator[Realm]:
        return iter(self._realms.values())

    async def check(self, user_at_realm: str, password: str) -> None:
        """Check a user's password in the user's realm.

        Raises the same errors as ``Realm.check``, and ``AuthenticationError`` for an unknown realm.
        """
        user, _, realm_name = user_at_realm.rpartition("@")
        realm = self._realms.get(realm_name) or self._find(realm_name)
        if realm is None or not user:
            raise AuthenticationError(FAILURE)
        await realm.check(user, password)

    def get(self, name: str) -> Realm:
        """Returns a realm. Raises ``KvorumError`` if it is unknown or can't check passwords."""
        realm = self._realms.get(name) or self._find(name)
        if realm is None:
            raise KvorumError(f"realm '{name}' does not exist, or can't check passwords")
        return realm
