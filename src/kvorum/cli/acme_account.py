"""Asks the questions of ``pvenode acme account register``: the CA, its terms, and its external account."""

from __future__ import annotations

from typing import Any

from kvorum.cli.ask import NotConfirmed, typed_password
from kvorum.cli.client import Client
from kvorum.cli.failures import CommandFailure
from kvorum.core.plain_text import visible


def complete_registration(client: Client, parameters: dict[str, str | list[str]]) -> None:
    """Add the missing parameters. No CA is contacted before the user has named one."""
    if "directory" not in parameters:
        parameters["directory"] = _directory(client)
    meta: Any = client.call("GET", "/cluster/acme/meta", {"directory": parameters["directory"]})
    if "tos_url" not in parameters and (terms := meta.get("termsOfService")):
        print(f"Terms of Service: {visible(terms)}")
        if _answer("Do you agree to the above terms? [y|N]: ", "--tos_url").lower() not in ("y", "yes"):
            raise NotConfirmed("the terms of service were not accepted, so no account was registered")
        parameters["tos_url"] = terms
    if meta.get("externalAccountRequired") and "eab-kid" not in parameters:
        print("The CA needs external account binding. You get both values from the CA.")
        parameters["eab-kid"] = _answer("Key id: ", "--eab-kid")
    if "eab-kid" in parameters and "eab-hmac-key" not in parameters:
        parameters["eab-hmac-key"] = typed_password("HMAC key")


def _directory(client: Client) -> str:
    known: Any = client.call("GET", "/cluster/acme/directories", {})
    urls = {str(number): str(row["url"]) for number, row in enumerate(known)}
    print("Directory endpoints:")
    for number, row in enumerate(known):
        print(f"{number}) {row['name']} ({row['url']})")
    print(f"{len(urls)}) Custom")
    choice = _answer("Enter selection: ", "--directory")
    if choice == str(len(urls)):
        return _answer("Enter custom URL: ", "--directory")
    if choice not in urls:
        raise CommandFailure(
            f"'{visible(choice)}' is not a number from 0 to {len(urls)}; nothing was changed"
        )
    return urls[choice]


def _answer(question: str, option: str) -> str:
    try:
        return input(question).strip()
    except EOFError:
        raise CommandFailure(f"\nthe input has ended; answer the question, or pass {option}") from None
