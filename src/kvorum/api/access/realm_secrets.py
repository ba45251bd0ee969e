"""Stores a realm's LDAP bind password or OpenID client secret, as one line in priv/realm/NAME.pw."""

from __future__ import annotations

from kvorum.store import Delete, Operation, Store, Write

FILE = "priv/realm/{name}.pw"


def secret_of(store: Store, realm: str) -> str:
    """Returns a realm's secret, or "" if it has none."""
    file = store.read(_path(realm))
    return file.text.removesuffix("\n") if file is not None else ""


def put_secret(realm: str, secret: str) -> list[Operation]:
    """Returns the store operations that save a realm's secret."""
    return [Write.of(_path(realm), f"{secret}\n")]


def drop_secret(store: Store, realm: str) -> list[Operation]:
    """Returns the store operations that remove a realm's secret, if it has one."""
    return [Delete(_path(realm))] if store.read(_path(realm)) is not None else []


def _path(realm: str) -> str:
    return FILE.format(name=realm)
