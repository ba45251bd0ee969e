import { expect, test } from "vitest";
import type { Resource } from "../api/types";
import { de } from "../i18n/de";
import { en } from "../i18n/en";
import { readCluster } from "../tree/model";
import { find, type Scope } from "./find";

const BOTH = ["qemu", "lxc"] as const;

const vm = (vmid: number, name: string, node: string, more: Partial<Resource> = {}): Resource => ({
  id: `qemu/${vmid}`,
  type: "qemu",
  vmid,
  name,
  node,
  status: "running",
  ...more,
});
const cluster = readCluster(
  [
    { type: "node", id: "node/n1", name: "n1", nodeid: 1, online: 1, ip: "192.0.2.1" },
    { type: "node", id: "node/n2", name: "n2", nodeid: 2, online: 1, ip: "192.0.2.2" },
  ],
  [
    vm(1000, "db", "n2", { status: "stopped", pool: "sales" }),
    vm(100, "web", "n1", { tags: "prod" }),
    vm(2100, "old-web", "n2", { status: "stopped" }),
    ...["n1", "n2"].map((node): Resource => ({
      id: `storage/${node}/nas`,
      type: "storage",
      node,
      storage: "nas",
      shared: 1,
      content: "iso,images",
    })),
  ],
);
const addresses = new Map([[100, ["BC:24:11:00:00:01", "192.0.2.20"]]]);
const search = (text: string, more: Partial<Scope> = {}, limit = 9) =>
  find(
    text,
    {
      cluster,
      may: () => true,
      creatable: BOTH,
      addresses,
      hiddenTabs: new Set(),
      hasRoot: true,
      t: en,
      ...more,
    },
    limit,
  ).map(({ label, detail }) => `${label}|${detail}`.trim());

test.each([
  ["100", ["100 web|on n1", "1000 db|on n2", "2100 old-web|on n2"]],
  ["PROD", ["100 web|on n1"]],
  ["sales", ["1000 db|on n2"]],
  ["web n2", ["2100 old-web|on n2"]],
  ["stopped web", ["2100 old-web|on n2"]],
  ["web nowhere", []],
  ["  ", []],
  ["192.0.2.2", ["n2|Node, 192.0.2.2", "100 web|on n1, 192.0.2.20"]],
  ["bc:24:11", ["100 web|on n1, BC:24:11:00:00:01"]],
  ["nas", ["nas|Storage", "Storage|Storage"]],
  ["ldap", ["Realms|Users and rights"]],
  ["new vm", ["Create VM|"]],
  ["start web", ["Start|2100 old-web"]],
  ["start", []],
  ["db snap", ["Timeline|1000 db"]],
  ["db restore", ["Timeline|1000 db"]],
  ["reboot n2", ["Reboot|Node n2"]],
])("%j finds %j", (text, results) => {
  expect(search(text)).toEqual(results);
});

test("the search speaks the user's language, and the limit shortens the list", () => {
  expect(search("db migrieren", { t: de })).toEqual(["Migrieren…|1000 db"]);
  expect(search("100", {}, 1)).toEqual(["100 web|on n1"]);
});

test.each(["start web", "reboot n2", "ldap", "console db", "new vm"])("%j needs a privilege", (text) => {
  expect(search(text, { may: () => false, creatable: [] })).toEqual([]);
});

test.each([
  ["esxi", { route: { view: "datacenter", tab: "storage" } }],
  ["import vmware", { manual: "esxi" }],
  ["ISO", { route: { view: "storage", node: "n2", storage: "nas" } }],
  ["vlan", { route: { view: "node", node: "n1", tab: "network" } }],
  ["vlan n2", { route: { view: "node", node: "n2", tab: "network" } }],
  ["passthrough", { route: { view: "datacenter", tab: "mappings" } }],
  ["2fa", { account: true }],
  ["windows", { create: "qemu" }],
  ["smart", { route: { view: "node", node: "n1", tab: "disks" } }],
  ["grafana", { route: { view: "datacenter", tab: "metrics" } }],
  ["telegram", { route: { view: "datacenter", tab: "notifications" } }],
])("a newcomer's %j leads to %j in both languages", (text, target) => {
  for (const t of [en, de]) {
    const scope = {
      cluster,
      may: () => true,
      creatable: BOTH,
      addresses,
      hiddenTabs: new Set([]),
      hasRoot: true,
      t,
    };
    expect(find(text, scope, 1)[0]?.target).toEqual(target);
  }
});

test("the search leaves out a tab that the navigation hides", () => {
  expect(search("replication")).toContain("Replication|100 web");
  expect(search("replication", { hiddenTabs: new Set(["replication"]) })).toEqual([]);
});

test("each page of the manual that the search names exists", () => {
  const files = Object.keys(import.meta.glob("../../../docs/*.md"));
  for (const page of Object.keys(en.search.manual))
    expect(files).toContain(`../../../docs/${page === "index" ? "README" : page}.md`);
});

test("a migration can name its target, which is never the VM's own node", () => {
  expect(search("migrate web to n2")).toEqual(["Migrate…|100 web to n2"]);
  expect(search("db nach n1 migrieren", { t: de })).toEqual(["Migrieren…|1000 db nach n1"]);
  expect(search("migrate db to n2")).toEqual([]);
});

test.each([
  ["go back web", "Timeline"],
  ["memory web", "Hardware"],
  ["memory notes", "Resources"],
  ["update notes", "Summary"],
])("%s leads to the guest's tab that does it", (text, tab) => {
  const guests = [vm(100, "web", "n1"), vm(200, "notes", "n1", { id: "lxc/200", type: "lxc" })];
  const own = readCluster(
    [{ type: "node", id: "node/n1", name: "n1", nodeid: 1, online: 1, ip: "" }],
    guests,
  );
  expect(search(text, { cluster: own })[0]).toContain(tab);
});
