import { describe, expect, it } from "vitest";
import type { InterfaceRow } from "../api/network";
import {
  addressesOf,
  createParameters,
  diffLines,
  updateParameters,
  newForm,
  componentsText,
  formOf,
} from "./model";

const BRIDGE: InterfaceRow = {
  iface: "vmbr0",
  type: "bridge",
  autostart: 1,
  cidr: "192.0.2.5/24",
  gateway: "192.0.2.1",
  bridge_ports: "eno1",
  comments: "lab\n",
};

describe("a new interface", () => {
  it("has a free name and starts with the node", () => {
    const form = newForm("bridge", [BRIDGE]);
    expect([form.iface, form.autostart]).toEqual(["vmbr1", true]);
    expect(createParameters({ ...form, cidr: " 192.0.2.9/24 ", bridge_ports: "eno2, eno3" })).toEqual({
      iface: "vmbr1",
      type: "bridge",
      autostart: 1,
      cidr: "192.0.2.9/24",
      bridge_ports: "eno2 eno3",
    });
  });

  it("sends only the settings of its type", () => {
    const vlan = { ...newForm("vlan", []), iface: "vmbr0.5", bridge_ports: "eno1", slaves: "eno2" };
    expect(createParameters(vlan)).toEqual({ iface: "vmbr0.5", type: "vlan", autostart: 1 });
    expect(createParameters({ ...newForm("bond", []), slaves: "eno1 eno2" })).toEqual({
      iface: "bond0",
      type: "bond",
      autostart: 1,
      bond_mode: "balance-rr",
      slaves: "eno1 eno2",
    });
  });
});

describe("a change", () => {
  it("can remove a configured MTU of 1500", () => {
    const row = { ...BRIDGE, mtu: "1500" };
    expect(updateParameters({ ...formOf(row), mtu: "" }, row).delete).toBe("mtu");
  });

  it("reads the numbers of a node with 0.6, and does not configure its default MTU", () => {
    const formWith = (numbers: object) => formOf({ ...BRIDGE, ...numbers });
    expect(formWith({ mtu: 9000, "vlan-id": 7 })).toMatchObject({ mtu: "9000", "vlan-id": "7" });
    expect(formWith({ mtu: 1500 }).mtu).toBe("");
  });

  it("deletes emptied settings", () => {
    const form = { ...formOf(BRIDGE), cidr: "", gateway: "", autostart: false, mtu: "9000" };
    expect(updateParameters(form, BRIDGE)).toEqual({
      type: "bridge",
      bridge_ports: "eno1",
      comments: "lab",
      mtu: "9000",
      delete: "cidr,gateway,autostart",
    });
  });

  it("can leave a bridge without ports", () => {
    expect(updateParameters({ ...formOf(BRIDGE), bridge_ports: " " }, BRIDGE)).toMatchObject({
      bridge_ports: "",
      delete: undefined,
    });
  });
});

it("an interface's components and addresses are described", () => {
  expect(componentsText({ iface: "vmbr0.5", type: "vlan" })).toBe("vmbr0 · 5");
  expect(componentsText({ iface: "store", type: "vlan", "vlan-id": "7", "vlan-raw-device": "eno1" })).toBe(
    "eno1 · 7",
  );
  expect(componentsText({ iface: "bond0", type: "bond", slaves: "eno1 eno2", bond_mode: "802.3ad" })).toBe(
    "eno1 eno2 · 802.3ad",
  );
  expect(addressesOf({ ...BRIDGE, method6: "auto" })).toEqual(["192.0.2.5/24", "IPv6 auto"]);
  expect(addressesOf({ iface: "eno1", type: "eth", method: "dhcp" })).toEqual(["dhcp"]);
});

it("diff lines are marked as added or removed", () => {
  const text = "--- /etc/network/interfaces\n+++ new\n@@ -1 +1 @@\n auto lo\n-\taddress 1\n+\taddress 2\n";
  expect(diffLines(text).map(({ tone }) => tone)).toEqual(["place", "same", "gone", "added"]);
});
