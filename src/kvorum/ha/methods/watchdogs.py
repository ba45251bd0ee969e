"""API methods that list a node's watchdogs, and measure when one really resets the node."""

from __future__ import annotations

import asyncio
from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    NoParameters,
    Parameters,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.cluster.status.current import present_shape
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_types import common_noun
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import containers
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.watchdog_devices import explain
from kvorum.ha.fencing.watchdogs import Driver
from kvorum.ha.methods.models import AUDIT
from kvorum.ha.outlook.node_loss import has_majority
from kvorum.ha.status.reports import ENABLE, WatchdogReport, lrm_reports
from kvorum.store import Store

_TEST = "/kvorum/cluster/ha/watchdog-test"


class NodePath(Parameters):
    node: NodeName = Field(description="The node whose watchdogs are listed.")


class TestedDevice(Parameters):
    device: str | None = Field(
        None,
        max_length=4096,
        description=(
            "The watchdog to test, such as /dev/watchdog1. Default: the hardware watchdog that HA uses, or "
            "else softdog."
        ),
    )


class Test(TestedDevice):
    force: Boolean = Field(
        False,
        description="Confirm that this node is reset, as if somebody had pressed its reset button.",
        json_schema_extra={
            "confirm": {
                "method": f"GET {_TEST}",
                "given": [],
                "show": "The test resets node {value} without a shutdown, as its reset button would.",
                "ask": "Reset it now (yes/no)? ",
                "accepted": "1",
            }
        },
    )


class WatchdogRow(TypedDict):
    """One watchdog device of a node."""

    device: str
    driver: str
    used: bool
    """Whether HA arms this device."""
    timeout: NotRequired[int]
    """The timeout that HA sets, in seconds."""
    counted: NotRequired[float]
    """The seconds that HA allows for the reset."""
    measured: NotRequired[float]
    """The seconds that the reset took in the last test."""
    problem: NotRequired[str]
    """Why HA can't use the device."""


@method(
    "GET", "/kvorum/nodes/{node}/ha/watchdogs", permission=AUDIT, where=Where.NODE, protected=True,
    commands=(Command("ha-manager watchdog-list", output="table"),),
)  # fmt: skip
async def devices(ctx: Context, p: NodePath) -> list[WatchdogRow]:
    """List a node's watchdogs, with the seconds that HA allows for a reset and the seconds last measured."""
    report = _report(ctx.store)
    results = await asyncio.to_thread(ctx.service(Measurements).read)
    rows = []
    for driver in report.drivers:
        row = WatchdogRow(device=driver.path, driver=driver.identity, used=driver.path in report.used)
        if driver.obstacle:
            row["problem"] = driver.obstacle
        else:
            row["timeout"], row["counted"] = driver.timeout, driver.reset_s(driver.timeout, held=True)
        if (result := results.get(driver.identity)) is not None and not result.failed:
            row["measured"] = result.seconds
        rows.append(row)
    return rows


@method("GET", _TEST, permission=RootOnly(), protected=True)
async def tested_node(ctx: Context, p: NoParameters) -> str:
    """Get the name of the node that a watchdog test would reset. Fails if the test is not possible now."""
    _report(ctx.store)
    await _check_idle(ctx)
    return ctx.store.node


@method(
    "POST", _TEST, permission=RootOnly(), protected=True, task=True,
    commands=(Command("ha-manager watchdog-test"),),
)  # fmt: skip
async def test(ctx: Context, p: Test) -> Work:
    """Measure how long a watchdog really takes, by letting it reset this node.
    No guest may run on the node. After the boot, 'ha-manager watchdog-list' shows the result. If the reset
    came later than HA expected, HA counts the measured time from then on.
    """
    driver = _chosen(_report(ctx.store), p.device)
    await _check_idle(ctx)
    if not p.force:
        raise ParameterError({"force": f"the test resets node {ctx.store.node}; confirm that with --force 1"})
    measurements = ctx.service(Measurements)

    async def work(log: TaskLog) -> None:
        log.line(f"Arming {driver.path} ({driver.identity}) with a timeout of {driver.timeout} s.")
        log.line("After the reset, 'ha-manager watchdog-list' shows the measured time.")
        try:
            await measurements.measure(driver.path, driver.timeout, lambda: _check_no_guests(ctx))
        except OSError as error:
            raise KvorumError(explain(driver, error)) from None

    return Work("watchdogtest", "", work)


def _report(store: Store) -> WatchdogReport:
    if (report := lrm_reports(store).get(store.node)) is None:
        raise KvorumError(f"HA does not run on {store.node}, so it knows no watchdogs. Run there: {ENABLE}")
    return report.watchdog


def _chosen(report: WatchdogReport, path: str | None) -> Driver:
    """Returns the device to test. A device that has failed an earlier test may be tested again."""
    by_path = {driver.path: driver for driver in report.drivers}
    if path is None and not report.used:
        raise KvorumError(f"HA uses no watchdog on this node. {report.problem}")
    driver = by_path.get(report.used[-1] if path is None else path)
    if driver is None:
        known = ", ".join(by_path) or "none"
        raise ParameterError(
            {"device": f"'{path}' is not a watchdog that HA knows on this node; known: {known}"}
        )
    if not driver.timeout:
        raise KvorumError(driver.obstacle)
    return driver


async def _check_idle(ctx: Context) -> None:
    """Raise ``KvorumError`` if a reset of this node would stop guests, here or on other nodes."""
    _check_no_guests(ctx)
    node = ctx.store.node
    armed = sorted(name for name, report in lrm_reports(ctx.store).items() if report.state == "active")
    if node in armed:
        raise KvorumError(
            f"HA has armed the watchdog of {node}. Move its guests away first: "
            f"ha-manager crm-command node-maintenance enable {node}"
        )
    if armed and not has_majority((await present_shape(ctx.store))[0], without={node}):
        raise KvorumError(
            f"Without {node} the cluster has no majority, so the test would also pause the HA guests of "
            f"{', '.join(armed)}, or reset those nodes. Repeat it when more nodes are online."
        )


def _check_no_guests(ctx: Context) -> None:
    if running := sorted(guest.vmid for guest in ctx.service(GuestManager).all_running()):
        raise KvorumError(
            f"The test resets node {ctx.store.node}, but "
            f"{common_noun(running, containers(ctx.store.guests()))}s run there: "
            f"{', '.join(map(str, running))}. Migrate them or shut them down first."
        )
