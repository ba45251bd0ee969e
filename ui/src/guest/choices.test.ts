import { expect, test } from "vitest";
import type { Cluster, Guest, GuestState } from "../tree/model";
import { choicesFor } from "./choices";

const guest = (state: GuestState, lock?: string): Guest => ({
  type: "qemu",
  vmid: 100,
  name: "web",
  node: "pve",
  state,
  lock,
  resource: { id: "qemu/100", type: "qemu" },
});

const clusterOf = (count: number): Cluster => ({
  name: "home",
  quorate: true,
  nodes: Array.from({ length: count }, (_, index) => ({
    name: `n${index}`,
    state: "online",
    address: undefined,
    local: false,
    guests: [],
    storages: [],
    resource: undefined,
  })),
  guests: [],
});

test.each([
  ["stopped", 2, "start migrate protect ha clone template remove"],
  ["running", 2, "shutdown reboot stop reset migrate hibernate protect ha clone"],
  ["paused", 2, "resume shutdown reboot stop reset migrate hibernate protect ha clone"],
  ["unknown", 2, "shutdown reboot stop reset migrate hibernate ha clone"],
  ["template", 2, "migrate clone remove"],
  ["running", 1, "shutdown reboot stop reset hibernate protect clone"],
] as const)("a guest that is %s, in a cluster of %i nodes, offers: %s", (state, count, expected) => {
  const offered = choicesFor(guest(state), clusterOf(count)).filter(({ possible }) => possible);
  expect(offered.map(({ action }) => action).join(" ")).toBe(expected);
});

test("a single node lists no migration, and lists HA only for a guest under HA", () => {
  const listed = (hastate?: string) =>
    choicesFor({ ...guest("running"), resource: { id: "qemu/100", type: "qemu", hastate } }, clusterOf(1))
      .map(({ action }) => action)
      .filter((action) => action === "migrate" || action === "ha");
  expect([listed(), listed("started")]).toEqual([[], ["ha"]]);
});

test("a hibernated guest can only be resumed, managed by HA or removed", () => {
  const offered = choicesFor(guest("stopped", "suspended"), clusterOf(2)).filter(({ possible }) => possible);
  expect(offered.map(({ action, primary }) => `${action}${primary ? "!" : ""}`).join(" ")).toBe(
    "resume! ha remove",
  );
});

test("a guest that HA has paused can only be stopped", () => {
  const paused: Guest = {
    ...guest("paused"),
    resource: { id: "qemu/100", type: "qemu", "kvorum-ha-paused": 1 },
  };
  const offered = choicesFor(paused, clusterOf(2)).filter(({ possible }) => possible);
  expect(offered.map(({ action }) => action)).toEqual(["stop"]);
});
