"""Implements ``kvorum ha simulate``, which shows how HA reacts to failures, without a real cluster."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path

import click

from kvorum.core.repeated_options import Group
from kvorum.devtools.ha_simulator import scenario
from kvorum.devtools.ha_simulator.cluster import Cluster
from kvorum.devtools.ha_simulator.faults import walk
from kvorum.devtools.ha_simulator.fields import WrongScenario
from kvorum.devtools.ha_simulator.walk import Shape, Violation


@click.group(cls=Group, context_settings={"help_option_names": ["-h", "--help"]})
def ha() -> None:
    """Try high availability without a cluster."""


@ha.command()
@click.argument("file", required=False, type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--faults",
    type=click.Choice(["random"]),
    help="Simulate random failures of nodes, networks and daemons instead of a scenario.",
)
@click.option(
    "--seed", default=0, show_default=True, help="The random seed. The same seed gives the same failures."
)
@click.option(
    "--hours",
    default=0.2,
    show_default=True,
    type=click.FloatRange(0, 1000),
    help="How many hours to simulate with --faults.",
)
@click.option(
    "--nodes",
    default=3,
    show_default=True,
    type=click.IntRange(1, 32),
    help="How many nodes to simulate with --faults.",
)
@click.option("--qdevice", is_flag=True, help="With --faults, give the cluster a QDevice.")
@click.option(
    "--replicas",
    is_flag=True,
    help="With --faults, give the guests local disks with replicas on other nodes.",
)
@click.option(
    "--fence-agents",
    is_flag=True,
    help="With --faults, give the nodes fence agents, which fail now and then.",
)
@click.option(
    "--watchdogs",
    is_flag=True,
    help="With --faults, give the nodes various watchdogs, some of which reset late.",
)
@click.option(
    "--obstacles",
    is_flag=True,
    help="With --faults, let some nodes lack what a guest needs, such as a bridge.",
)
@click.option(
    "--shutdowns",
    is_flag=True,
    help="With --faults, also shut nodes down and stop their HA daemons, alone or together.",
)
@click.option(
    "--outages",
    is_flag=True,
    help="With --faults, let the switch reboot and links flap, while the nodes pause their guests.",
)
def simulate(
    file: Path | None,
    faults: str | None,
    seed: int,
    hours: float,
    nodes: int,
    qdevice: bool,
    fence_agents: bool,
    replicas: bool,
    watchdogs: bool,
    obstacles: bool,
    shutdowns: bool,
    outages: bool,
) -> None:
    """Simulate random failures or the scenario in FILE. Print each event as a line of JSON.

    The last line has the final states of all resources. docs/design/ha.md describes the format of FILE.
    """
    if (file is None) == (faults is None):
        raise click.UsageError("Name a scenario's FILE, or use --faults random.")
    if file is not None:
        _print(_scenario(file).run())
        return
    try:
        shape = Shape(
            nodes, 2 * nodes, device=qdevice, agents=fence_agents, replicas=replicas, watchdogs=watchdogs,
            obstacles=obstacles, shutdowns=shutdowns, pauses=outages,
        )  # fmt: skip
        world = walk(seed, hours * 3600, shape)
    except Violation as error:
        _print(error.events)
        raise click.ClickException(f"HA broke a promise: {error}") from None
    _print(world.events)
    _print(
        [{"t": round(world.now, 3), "kind": "final", "services": world.services(), "counts": world.counts}]
    )


def _scenario(file: Path) -> Cluster:
    try:
        parsed = scenario.read(json.loads(file.read_bytes()))
    except UnicodeDecodeError:
        raise click.ClickException(f"{file} is not in UTF-8. Save it in that encoding.") from None
    except (json.JSONDecodeError, RecursionError) as error:
        position = f" (line {error.lineno}: {error.msg})" if isinstance(error, json.JSONDecodeError) else ""
        raise click.ClickException(
            f"{file} is not JSON{position}. docs/design/ha.md shows a scenario."
        ) from None
    except WrongScenario as error:
        raise click.ClickException(f"{file}: {error}") from None
    for note in parsed.notes:
        click.echo(f"{file}: {note}", err=True)
    return Cluster(parsed)


def _print(events: Iterable[Mapping[str, object]]) -> None:
    for event in events:
        click.echo(json.dumps(event))
