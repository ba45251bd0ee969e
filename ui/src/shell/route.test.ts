import { expect, test } from "vitest";
import { hrefOf, parseRoute, sectionOf, type Route } from "./route";

test.each<Route>([
  { view: "datacenter" },
  { view: "datacenter", tab: "cluster" },
  { view: "datacenter", tab: "ha" },
  { view: "node", node: "n1" },
  { view: "node", node: "n1", tab: "tasks" },
  { view: "storage", node: "n1", storage: "local" },
  { view: "guest", vmid: 100 },
  { view: "guest", vmid: 100, tab: "tasks" },
])("%j survives a round trip through its URL", (route) => {
  expect(parseRoute(hrefOf(route))).toEqual(route);
});

test.each(["", "#/x", "#/guest/abc", "#/node/", "#/guest", "#/datacenter", "#/x/cluster"])(
  "%j is the datacenter",
  (hash) => {
    expect(parseRoute(hash)).toEqual({ view: "datacenter" });
  },
);

test.each([
  ["#/datacenter/guests", "guests"],
  ["#/datacenter/cluster", "settings"],
  ["#/datacenter/storage", "storage"],
  ["#/datacenter/backups", "protection"],
  ["#/datacenter/ha", "protection"],
  ["#/datacenter/notifications", "settings"],
  ["#/datacenter/pools", "access"],
  ["#/datacenter/realms", "access"],
  ["#/settings/cluster", "settings"],
  ["#/settings/users", "access"],
  ["#/protection/ha", "protection"],
  ["#/overview/ha", "protection"],
])("%s opens its tab in the section %s", (hash, section) => {
  const route = parseRoute(hash);
  expect(route).toMatchObject({ view: "datacenter", tab: hash.split("/")[2] });
  expect(route.view === "datacenter" && sectionOf(route)).toBe(section);
});

test("an unknown tab leads to the view's default tab", () => {
  expect(parseRoute("#/guest/100/cluster")).toEqual({ view: "guest", vmid: 100 });
  expect(parseRoute("#/storage/n1")).toEqual({ view: "datacenter", tab: "storage" });
  expect(parseRoute("#/node/n1/summary")).toEqual({ view: "node", node: "n1" });
});
