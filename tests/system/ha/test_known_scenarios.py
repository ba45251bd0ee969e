"""Compares HA's outcomes with those of the known scenarios."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import pytest

from kvorum.devtools.ha_simulator import scenario
from kvorum.devtools.ha_simulator.cluster import Cluster

ROOT = Path(__file__).parents[3]
SHARED = ROOT.parent / "shared" / "ha-scenarios.json"


def outcome(events: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    """Returns a scenario's result.

    It has each resource's final state and moves, the fenced nodes, and the resources that had an error.
    """
    result: dict[str, Any] = {"final": {}, "route": {}, "fenced": [], "error": set()}
    for event in events:
        match event["kind"]:
            case "recovery_target":
                route = ["recovery", event["from"], event["to"]]
                result["route"].setdefault(event["service"], []).append(route)
            case "service_state" if event["to"] in ("migrate", "relocate"):
                route = [event["to"], event["node"], event["target"]]
                result["route"].setdefault(event["service"], []).append(route)
            case "service_state" if event["to"] == "error":
                result["error"].add(event["service"])
            case "fence_ack":
                result["fenced"].append(event["node"])
            case "final":
                result["final"] = event["services"]
    return result | {"error": sorted(result["error"])}


def with_one_move(result: dict[str, Any]) -> dict[str, Any]:
    """A container's migration is a restart too, but sends its data first. So HA never relocates it."""
    routes = {
        sid: route
        if sid.startswith("vm:")
        else [[way.replace("relocate", "migrate"), *nodes] for way, *nodes in route]
        for sid, route in result["route"].items()
    }
    return result | {"route": routes}


@pytest.mark.skipif(not SHARED.exists(), reason="../shared/ha-scenarios.json is missing")
def test_known_scenarios_have_their_known_outcome() -> None:
    deviations = json.loads((Path(__file__).parent / "ha_deviations.json").read_text())
    scenarios = json.loads(SHARED.read_text())["scenarios"]
    differing = {
        case["name"]
        for case in scenarios
        if with_one_move(outcome(Cluster(scenario.read(case)).run())) != with_one_move(case["outcome"])
    }
    assert differing == deviations.keys() & {case["name"] for case in scenarios}
