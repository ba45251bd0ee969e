"""The kinds of clusters in which the simulations of HA run."""

from kvorum.devtools.ha_simulator.walk import Shape

THREE, FIVE, DEVICE = Shape(), Shape(nodes=5, guests=6), Shape(nodes=2, device=True)
AGENTS, AGENTS_AND_DEVICE = Shape(agents=True), Shape(nodes=2, device=True, agents=True)
FAST, FOUR_AND_DEVICE = Shape(fast=True), Shape(nodes=4, device=True)
WATCHDOGS, WATCHDOGS_AND_DEVICE = Shape(watchdogs=True), Shape(nodes=2, device=True, watchdogs=True)
VIRTUAL = Shape(agents=True, virtual=True)
REPLICAS, MANY_REPLICAS = Shape(replicas=True), Shape(nodes=5, guests=6, replicas=True)
DAMAGE = Shape(nodes=4, device=True, replicas=True, damage=True)
OBSTACLES = Shape(obstacles=True)
REPLICAS_AND_OBSTACLES = Shape(nodes=5, guests=6, replicas=True, obstacles=True)
SHUTDOWNS, SHUTDOWNS_AND_DEVICE = Shape(shutdowns=True), Shape(nodes=2, device=True, shutdowns=True)
CALM, CALM_PAIR = Shape(calm=True), Shape(nodes=2, calm=True)
CALM_FIVE, CALM_DEVICE = Shape(nodes=5, guests=6, calm=True), Shape(nodes=2, device=True, calm=True)
PAUSES, PAUSES_AND_REPLICAS = Shape(pauses=True), Shape(pauses=True, replicas=True)
PAUSES_AND_DEVICE = Shape(nodes=2, device=True, pauses=True, replicas=True)
