"""Tests that a join token lets exactly one node join the cluster, or withdraw its failed join."""

from pathlib import Path

import pytest
from built import substitute

from kvorum.api.access.throttle import Throttle
from kvorum.api.declaration import Context, Identity, NoParameters
from kvorum.cluster.join.guest_import import GuestImport
from kvorum.cluster.join.join_token import FILE, Tokens, parse_token
from kvorum.cluster.methods import tokens
from kvorum.cluster.methods.admitting import add_node
from kvorum.cluster.methods.models import AddNode
from kvorum.cluster.methods.tokens import Admit, Make, Revoke, Secret, Withdraw
from kvorum.core.errors import AuthenticationError, Conflict
from kvorum.store import Delete
from kvorum.store.corosync import Configuration


def configuration(ctx: Context) -> Configuration:
    file = ctx.store.read("corosync.conf")
    assert file is not None
    return Configuration.read(file.text)


@pytest.fixture
def stranger(ctx: Context) -> Context:
    """Returns the context of a caller without a login."""
    substitute(ctx.services, Throttle, Throttle(first_delay_s=0.001))
    return Context(ctx.store, ctx.services, Identity("nobody@none", address="10.0.0.2"), ctx.authority)


async def secret_of(ctx: Context) -> str:
    token = await tokens.make(ctx, Make())
    ticket = parse_token(token["token"])
    assert ticket.address == token["hostname"] == "10.0.0.1" and ticket.links == {0: "10.0.0.1"}
    return ticket.secret


def request(secret: str, node: str = "n2", address: str = "10.0.0.2") -> Admit:
    return Admit(secret=secret, node=node, new_node_ip=address, apiversion=3)


async def test_a_token_lets_one_node_join_and_withdraw(ctx: Context, stranger: Context) -> None:
    secret = await secret_of(ctx)
    info = await tokens.join_information(stranger, Secret(secret=secret))
    assert info["apiversion"] == 3 and info["nodelist"][0]["name"] == "n1"
    answer = await tokens.admit_by_token(stranger, request(secret))
    assert answer["withdrawal"] == secret and configuration(ctx).node("n2") is not None
    (row,) = await tokens.listing(ctx, NoParameters())
    assert row["state"] == "used by n2" and secret not in str(row)
    with pytest.raises(AuthenticationError, match="was used by node 'n2'"):
        await tokens.admit_by_token(stranger, request(secret, "n3", "10.0.0.3"))
    with pytest.raises(AuthenticationError, match="node 'n1' did not use this join token"):
        await tokens.withdraw_by_token(stranger, Withdraw(node="n1", secret=secret))
    await tokens.withdraw_by_token(stranger, Withdraw(node="n2", secret=secret))
    assert [node.name for node in configuration(ctx).nodes] == ["n1"]
    assert "n2" not in ctx.store.names("nodes")


async def test_a_node_that_joined_by_password_withdraws_with_its_own_secret(
    ctx: Context, stranger: Context
) -> None:
    first, second = "01" * 16, "02" * 16
    for withdrawal in (first, second):  # the second attempt invalidates the first one's withdrawal
        add_request = AddNode(node="n2", new_node_ip="10.0.0.2", apiversion=3, withdrawal=withdrawal)
        assert (await add_node(ctx, add_request))["withdrawal"] == withdrawal
    with pytest.raises(AuthenticationError, match="did not use this join token"):
        await tokens.withdraw_by_token(stranger, Withdraw(node="n2", secret=first))
    await tokens.withdraw_by_token(stranger, Withdraw(node="n2", secret=second))
    assert configuration(ctx).node("n2") is None


async def test_a_join_that_broke_off_is_repeated_with_the_same_token(
    ctx: Context,
    stranger: Context,
) -> None:
    secret = await secret_of(ctx)
    await tokens.admit_by_token(stranger, request(secret))
    first = configuration(ctx).config_version
    await tokens.admit_by_token(stranger, request(secret))
    assert configuration(ctx).config_version == first + 2, "the node was removed and added again"
    assert [node.name for node in configuration(ctx).nodes] == ["n1", "n2"]


async def test_a_revoked_token_is_worth_nothing(ctx: Context, stranger: Context) -> None:
    secret = await secret_of(ctx)
    (row,) = await tokens.listing(ctx, NoParameters())
    await tokens.revoke(ctx, Revoke(id=row["id"]))
    with pytest.raises(AuthenticationError, match="not valid for this cluster"):
        await tokens.admit_by_token(stranger, request(secret))
    assert configuration(ctx).node("n2") is None


async def test_guessing_is_slowed_down(ctx: Context, stranger: Context, tmp_path: Path) -> None:
    throttle = ctx.services.get(Throttle)
    for _ in range(3):
        with pytest.raises(AuthenticationError):
            await tokens.join_information(stranger, Secret(secret="00" * 16))
    assert throttle._entry("10.0.0.2", "join token").failures == 3


async def test_only_the_hash_is_in_the_store(ctx: Context) -> None:
    secret = await secret_of(ctx)
    file = ctx.store.read(FILE)
    assert file is not None and secret not in file.text and len(Tokens.read(file.text).rows) == 1


async def test_guests_and_storages_come_with_the_node_or_not_at_all(ctx: Context, stranger: Context) -> None:
    secret = await secret_of(ctx)
    storages = "dir: fast\n\tpath /mnt/fast\n"
    guest_import = GuestImport({"100": "scsi0: fast:100/a.raw\n"}, storages)
    await ctx.store.write("nodes/n1/qemu-server/100.conf", "memory: 64\n")
    add_request = request(secret).model_copy(update={"brought": guest_import.text()})
    with pytest.raises(Conflict, match=r"VM 100 \(exists on node n1\)"):
        await tokens.admit_by_token(stranger, add_request)
    assert configuration(ctx).node("n2") is None

    await ctx.store.transact([Delete("nodes/n1/qemu-server/100.conf")])
    await tokens.admit_by_token(stranger, add_request)
    file, storage_cfg = ctx.store.read("nodes/n2/qemu-server/100.conf"), ctx.store.read("storage.cfg")
    assert file is not None and file.text == "scsi0: fast:100/a.raw\n"
    assert storage_cfg is not None and "dir: fast\n\tpath /mnt/fast\n\tnodes n2\n" in storage_cfg.text

    await tokens.withdraw_by_token(stranger, Withdraw(node="n2", secret=secret))
    storage_cfg = ctx.store.read("storage.cfg")
    assert ctx.store.read("nodes/n2/qemu-server/100.conf") is None
    assert storage_cfg is not None and "fast" not in storage_cfg.text
