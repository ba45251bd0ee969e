import { expect, test } from "vitest";
import type { Entry } from "../api/timeline";
import { en } from "../i18n/en";
import { branches, placesText } from "./model";

test("twins on one storage share its name, and a shared storage names no node", () => {
  const local = ["n2", "n1"].map((node) => ({ node, storage: "local" }));
  const places = [...local, { node: "n1", storage: "nas", shared: 1 as const }];
  expect(placesText(places, en, "en")).toBe("local on n1 and n2, nas");
});

test("only a snapshot that skips the next older one is a branch", () => {
  const chain = [
    ["c", "a"],
    ["b", "a"],
    ["a", "gone"],
  ];
  const entries = chain.map(([id, parent]) => ({ id, parent, kind: "snapshot" }) as Entry);
  expect([...branches(entries)]).toEqual(["c"]);
});
