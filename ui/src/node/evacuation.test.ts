import { expect, test } from "vitest";
import type { MigrationCheck } from "../api/types";
import { en } from "../i18n/en";
import type { Guest, Node } from "../tree/model";
import { planEvacuation } from "./evacuation";

const node = (name: string, free: number) =>
  ({ name, state: "online", resource: { mem: 100 - free, maxmem: 100 } }) as Node;
const guest = (vmid: number, memhost: number, check: MigrationCheck = {}, refused?: string) => ({
  guest: { vmid, type: "qemu", node: "n1", resource: { memhost } } as Guest,
  check,
  refused,
});
const NODES = [node("n1", 99), node("n2", 10), node("n3", 8)];

test("guests are spread by the memory that is left, and none overfills a node", () => {
  const { moves, stays } = planEvacuation(
    [guest(1, 3), guest(2, 6), guest(3, 7), guest(4, 3)],
    NODES,
    en,
    "en",
  );
  expect(moves.map(({ guest: { vmid }, target }) => [vmid, target])).toEqual([
    [1, "n2"],
    [2, "n3"],
    [3, "n2"],
  ]);
  expect(stays.map(({ guest: { vmid }, reason }) => [vmid, reason])).toEqual([[4, en.power.noRoom]]);
});

test("a guest that can't move stays, with the reason", () => {
  const guests = [
    guest(1, 1, { local_resources: ["hostpci0"] }),
    guest(2, 1, { allowed_nodes: [] }),
    guest(3, 1, {}, "no right"),
    guest(4, 1, { allowed_nodes: ["n3"] }),
  ];
  const { moves, stays } = planEvacuation(guests, NODES, en, "en");
  expect(moves.map(({ target }) => target)).toEqual(["n3"]);
  expect(stays.map(({ reason }) => reason)).toEqual([
    en.migrate.localResources("hostpci0"),
    `n2: ${en.migrate.notAllowed}`,
    "no right",
  ]);
  expect(planEvacuation([guest(1, 1)], [node("n1", 9)], en, "en").stays[0]?.reason).toBe(en.power.noTarget);
});
