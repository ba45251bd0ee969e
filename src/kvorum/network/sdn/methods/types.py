"""Declares the parameters' types that several of the networks' methods share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated

from pydantic import AfterValidator, BeforeValidator, Field

from kvorum.api.declaration import Context, Parameters, Privilege, SchemaPattern, list_of
from kvorum.api.declaration.formats import IPV4
from kvorum.core import comments
from kvorum.host_network.vnets import values

AUDIT, ALLOCATE = Privilege("/sdn", "SDN.Audit"), Privilege("/sdn", "SDN.Allocate")
_ENTRY = f"{IPV4}(?:/[0-9]{{1,2}})?"
SEEING = ("SDN.Audit", "SDN.Allocate")


def checked(parse: Callable[[str], object]) -> AfterValidator:
    """Returns the validator of a text that ``parse`` accepts. An empty text passes, and removes a setting."""

    def check(text: str) -> str:
        if text:
            parse(text)
        return text

    return AfterValidator(check)


def _comment(text: str) -> str:
    if comments.split("alias", text := " ".join(text.split()))[1]:
        raise ValueError("a '#' at the start of a word would end the text in the file; leave it out")
    return text


def _ports(text: str) -> str:
    return values.span(values.ports(text))


Name = Annotated[str, AfterValidator(values.name), SchemaPattern(values.NAME)]
Mtu = Annotated[int, Field(ge=values.MIN_MTU, le=values.MAX_MTU)]
Port = Annotated[int, Field(ge=1, le=65535)]
Ports = Annotated[str, BeforeValidator(str), AfterValidator(_ports), SchemaPattern(values.PORTS)]
"""A port or a range. A single port may come as a number."""
Comment = Annotated[str, Field(max_length=256), AfterValidator(_comment)]
Allowed = Annotated[str, checked(values.ipv4_networks), SchemaPattern(f"(?:{list_of(_ENTRY)})?")]
Ipv4Address = Annotated[str, checked(values.ipv4_address), SchemaPattern(f"(?:{IPV4})?")]
Range = Annotated[str, checked(values.ipv4_network), SchemaPattern(f"{IPV4}/[0-9]{{1,2}}")]
ALLOWED = "The addresses and ranges that the guests may reach beside the internet, separated by commas."
ADDRESS = "A free address in the nodes' own network. It moves with the gateway, and answers for the forwards."


class Locked(Parameters):
    lock_token: str | None = Field(
        None, alias="lock-token", max_length=64, description="The token of the lock, if you hold it."
    )


def may_see(ctx: Context, zone: str, vnet: str = "", *further: str) -> bool:
    """Returns whether the caller may see a zone, or one of its vnets."""
    path = f"/sdn/zones/{zone}/{vnet}".rstrip("/")
    return any(ctx.allowed(path, privilege) for privilege in (*SEEING, *further))
