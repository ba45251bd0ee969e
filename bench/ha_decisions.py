"""Measures the processor time of one HA decision for 32 nodes, 5,000 resources and 500 rules. Needs no lab.

- ``quiet``: a round in which nothing happens.
- ``death``: the round that assigns a dead node's resources to other nodes.
- ``balance``: a round that looks for a move to even out the load.
- ``admission``: computing what would happen if any one node failed.
- ``parse``: reading the files.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace

from figures import show, spread

from kvorum.guests.placement.affinity import compile_rules
from kvorum.guests.placement.board import Scheduler
from kvorum.guests.placement.model import Usage
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Facts
from kvorum.ha.model import ManagerStatus, Node, Result, State, Status
from kvorum.ha.outlook.admission import admission
from kvorum.ha.settings.config import RESOURCES, RULES, HaFile, resources, rules

NODES, GUESTS, RULE_COUNT, ROUNDS = 32, 5_000, 500, 20
GIB = 1 << 30


def files() -> tuple[str, str]:
    """Returns the texts of resources.cfg and rules.cfg. Each rule applies to three guests."""
    resources_text = "".join(f"vm: {100 + n}\n\tstate started\n\n" for n in range(GUESTS))
    sections = []
    for n in range(RULE_COUNT):
        members = ",".join(f"vm:{100 + n * 10 + k}" for k in range(3))
        if n % 3 == 0:
            sections.append(
                f"node-affinity: r{n}\n\tresources {members}\n\tnodes n{n % NODES}:2,n{(n + 1) % NODES}\n"
            )
        else:
            affinity = "positive" if n % 3 == 1 else "negative"
            sections.append(f"resource-affinity: r{n}\n\tresources {members}\n\taffinity {affinity}\n")
    return resources_text, "\n".join(sections)


def timed(work: Callable[[], object]) -> dict[str, float]:
    """Returns the processor time that ``work`` takes, in seconds: the median and the 99th percentile."""
    times = []
    for _ in range(ROUNDS):
        start = time.process_time()
        work()
        times.append(time.process_time() - start)
    return spread(times)


def main() -> None:
    """Measure and print."""
    resources_text, rules_text = files()
    names = [f"n{n}" for n in range(NODES)]

    def parse() -> Facts:
        entries = resources(HaFile.parse(RESOURCES, resources_text)).entries
        constraints = compile_rules(rules(HaFile.parse(RULES, rules_text)).entries.values(), names)
        size = Usage(2, 4 * GIB)
        sized = {
            sid: replace(resource, node=names[n % NODES], size=size)
            for n, (sid, resource) in enumerate(entries.items())
        }
        nodes = {name: Node(name, capacity=Usage(64, 1024 * GIB)) for name in names}
        return Facts(nodes, sized, constraints, Scheduler(by_load=True, auto_rebalance=True))

    facts = parse()
    status = ManagerStatus()
    for _ in range(50):
        decided = decide(status, facts)
        results = {name: dict[str, Result]() for name in names}
        for resource in decided.status.resources.values():
            results[resource.node][resource.uid] = Result.OK
        locations = {
            sid: resource.target if resource.state in (State.MIGRATE, State.RELOCATE) else resource.node
            for sid, resource in decided.status.resources.items()
        }
        facts = replace(
            facts,
            nodes={name: replace(node, results=results[name]) for name, node in facts.nodes.items()},
            resources={
                sid: replace(resource, node=locations[sid]) for sid, resource in facts.resources.items()
            },
        )
        if decided.status == status:
            break
        status = decided.status
    else:
        raise SystemExit("the cluster does not come to rest")
    dead = replace(facts.nodes["n5"], member=False, silent=True, fenced=True)
    death = replace(facts, nodes={**facts.nodes, "n5": dead})
    moved = decide(status, death).takeovers
    assert len(moved) > GUESTS // NODES // 2, len(moved)
    assert all(isinstance(resource, Status) for resource in status.resources.values())
    even = replace(facts, scheduler=replace(facts.scheduler, threshold=0.0, margin=0.0))
    uneven, even = replace(status, uneven_since=1.0), replace(even, now=1000.0)
    assert any(event.kind == "auto_rebalance" for event in decide(uneven, even).events)
    show(
        "ha_decisions",
        nodes=NODES,
        resources=GUESTS,
        rules=RULE_COUNT,
        quiet_seconds=timed(lambda: decide(status, facts)),
        death_seconds=timed(lambda: decide(status, death)),
        balance_seconds=timed(lambda: decide(uneven, even)),
        admission_seconds=timed(lambda: admission(status, facts)),
        recovered=len(moved),
        parse_seconds=timed(parse),
    )


if __name__ == "__main__":
    main()
