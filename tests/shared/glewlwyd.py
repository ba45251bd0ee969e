"""Runs Debian's OpenID Connect provider Glewlwyd on loopback, with one client and one user."""

from __future__ import annotations

import contextlib
import json
import sqlite3
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import requests
from debian_packages import unpacked, with_lacking_dependencies
from joserfc.jwk import KeySet, RSAKey
from metrics_world import free_port, started

CLIENT, SECRET = "kvorum", "secret-of-the-client"
USER = {"username": "anna", "password": "annas secret"}
_SCHEMA = "usr/share/dbconfig-common/data/glewlwyd/install/sqlite3"
_MODULES = {
    "user_module_path": "user",
    "user_middleware_module_path": "user_middleware",
    "client_module_path": "client",
    "user_auth_scheme_module_path": "scheme",
    "plugin_module_path": "plugin",
}


@contextlib.contextmanager
def running(folder: Path, redirect_url: str) -> Iterator[str]:
    """Yields the address of the provider's API. The issuer is ``oidc`` below it."""
    root = unpacked("glewlwyd", lambda: with_lacking_dependencies("glewlwyd", "dbconfig-no-thanks"))
    port = free_port()
    api = f"http://127.0.0.1:{port}/api"
    with contextlib.closing(sqlite3.connect(folder / "db")) as database:
        database.executescript((root / _SCHEMA).read_text())
    (folder / "conf").write_text(
        f'port={port}\nbind_address="127.0.0.1"\nexternal_url="http://127.0.0.1:{port}"\n'
        'login_url="login.html"\napi_prefix="api"\nlog_mode="console"\nlog_level="DEBUG"\n'
        'cookie_secure=0\nadmin_scope="g_admin"\nprofile_scope="g_profile"\n'
        + "".join(f'{key}="{root}/usr/lib/glewlwyd/{name}"\n' for key, name in _MODULES.items())
        + f'database = {{ type = "sqlite3"; path = "{folder}/db"; }};\n'
    )
    program = ("env", f"LD_LIBRARY_PATH={root}/usr/lib/x86_64-linux-gnu", root / "usr/bin/glewlwyd")
    with started(folder / "log", *program, f"--config-file={folder}/conf"), requests.Session() as admin:
        _log_in(admin, api, folder / "log")
        for path, body in _objects(f"{api}/oidc", redirect_url):
            answer = admin.post(f"{api}/{path}", json=body, timeout=60)
            assert answer.ok, (path, answer.text, (folder / "log").read_text())
        yield api


def _log_in(admin: requests.Session, api: str, log: Path) -> None:
    deadline, login = time.monotonic() + 60, {"username": "admin", "password": "password"}
    while True:
        with contextlib.suppress(requests.ConnectionError):
            admin.post(f"{api}/auth/", json=login, timeout=60).raise_for_status()
            return
        assert time.monotonic() < deadline, log.read_text()
        time.sleep(0.1)


def _objects(issuer: str, redirect_url: str) -> list[tuple[str, dict[str, Any]]]:
    key = RSAKey.generate_key(2048, {"kid": "a", "alg": "RS256"})
    parameters = {
        "iss": issuer,
        "jwks-private": json.dumps(KeySet([key]).as_dict(private=True)),
        "default-kid": "a",
        "access-token-duration": 600,
        "refresh-token-duration": 600,
        "code-duration": 600,
        "auth-type-code-enabled": True,
        "auth-type-refresh-enabled": True,
        "pkce-allowed": True,
        "pkce-required": True,
        "jwks-show": True,
        "name-claim": "mandatory",
        "email-claim": "mandatory",
        "allowed-scope": ["openid"],
        "claims": [{"name": "preferred_username", "user-property": "username", "mandatory": True}],
    }
    client = {
        "client_id": CLIENT,
        "password": SECRET,
        "confidential": True,
        "redirect_uri": [redirect_url],
        "authorization_type": ["code"],
        "token_endpoint_auth_method": ["client_secret_basic"],
        "scope": [],
    }
    return [
        ("mod/plugin/", {"module": "oidc", "name": "oidc", "display_name": "", "parameters": parameters}),
        ("client/", client),
        ("user/", {**USER, "name": "Anna Blum", "email": "anna@example.com", "scope": ["openid"]}),
    ]
