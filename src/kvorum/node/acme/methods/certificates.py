"""The API methods that order, renew and revoke a node's certificate, and show the state of its renewal."""

from __future__ import annotations

import contextlib
import time
from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    Parameters,
    Privilege,
    Where,
    Work,
    method,
)
from kvorum.core.errors import Conflict, KvorumError
from kvorum.node.acme import accounts, renewal, request
from kvorum.node.acme.certificates import Certificates
from kvorum.node.acme.service import RENEW_TASK, Renewals
from kvorum.node.acme_domains import Settings
from kvorum.store import File

_PATH, _MODIFY = "/nodes/{node}/certificates/acme/certificate", Privilege("/nodes/{node}", "Sys.Modify")


class OneNode(Parameters):
    node: NodeName


class Order(OneNode):
    force: Boolean = Field(False, description="Replace the node's custom certificate, if it has one.")


class Renewal(OneNode):
    force: Boolean = Field(False, description="Renew the certificate even if it has more than 30 days left.")


class DomainRow(TypedDict):
    """A domain of the certificate, and the plugin that validates it."""

    domain: str
    plugin: str
    alias: NotRequired[str]


class Status(TypedDict):
    """How a node gets its certificate. Times are in Unix seconds."""

    account: str
    domains: list[DomainRow]
    renews_at: NotRequired[int]
    """When the node orders its next certificate by itself."""
    obstacle: NotRequired[str]
    """Why the node's settings allow no order."""
    error: NotRequired[str]
    """Why the last order has failed."""


@method(
    "GET",
    "/kvorum/nodes/{node}/acme",
    permission=Privilege("/nodes/{node}", "Sys.Audit", "Sys.Modify", any_of=True),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvenode acme cert status"),),
)
async def status(ctx: Context, p: OneNode) -> Status:
    """Show a node's ACME account and domains, the time of its next renewal, and its last error."""
    renewals, certificates, settings = ctx.service(Renewals), ctx.service(Certificates), Settings()
    with contextlib.suppress(KvorumError):  # the obstacle names the error
        settings = request.settings_of(ctx.store, p.node)
    result = Status(account=settings.account, domains=[])
    for domain in settings.domains:
        result["domains"].append(row := DomainRow(domain=domain.name, plugin=domain.plugin))
        if domain.alias:
            row["alias"] = domain.alias
    if renewals.has_domains():
        if obstacle := await renewals.obstacle():
            result["obstacle"] = obstacle
        elif (when := renewals.next_try()) is not None:
            result["renews_at"] = when
        if certificates.last.error and certificates.last.concerns(certificates.installed):
            result["error"] = certificates.last.error
    return result


@method(
    "POST",
    _PATH,
    permission=_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvenode acme cert order"),),
)
async def order(ctx: Context, p: Order) -> Work:
    """Get a certificate for the node's domains from the CA of its ACME account, and use it for the page."""
    if ctx.service(Certificates).file is not None and not p.force:
        raise Conflict("this node already has a custom certificate; use --force (force=1) to replace it")
    return await _order(ctx, "acmenewcert")


@method(
    "PUT",
    _PATH,
    permission=_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvenode acme cert renew"),),
)
async def renew(ctx: Context, p: Renewal) -> Work:
    """Replace the node's certificate with a new one from the CA. The node also does this by itself."""
    installed = renewal.Installed.of(_custom(ctx).data)
    if installed and not p.force and (left_s := installed.ends - time.time()) > renewal.BEFORE_EXPIRY_S:
        raise Conflict(
            f"the certificate has {left_s // renewal.DAY_S:.0f} days left; use --force (force=1) to renew it"
        )
    return await _order(ctx, RENEW_TASK)


@method(
    "DELETE",
    _PATH,
    permission=_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvenode acme cert revoke"),),
)
async def revoke(ctx: Context, p: OneNode) -> Work:
    """Revoke the node's certificate at the CA, and remove it. The page uses a generated certificate again."""
    certificates, file = ctx.service(Certificates), _custom(ctx)
    account = accounts.read(ctx.store, request.settings_of(ctx.store, p.node).account)
    certificates.check_ready()
    return Work("acmerevoke", "", lambda log: certificates.revoke(account, file, log, ctx.identity.name))


async def _order(ctx: Context, task: str) -> Work:
    certificates = ctx.service(Certificates)
    await request.collect(ctx.store)
    certificates.check_ready()
    return Work(task, "", lambda log: certificates.order(log, ctx.identity.name))


def _custom(ctx: Context) -> File:
    if (file := ctx.service(Certificates).file) is None:
        raise KvorumError("this node has no custom certificate; get one with 'pvenode acme cert order'")
    return file
