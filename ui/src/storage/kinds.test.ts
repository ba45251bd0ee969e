import { expect, it } from "vitest";
import type { StorageKind } from "../api/storages";
import { applicable, isComplete, type Values } from "./kinds";

const inFolder = { only_if: { key: "repository", prefixes: ["/"] } };
const restic = {
  settings: ["repository", "own-password", "append-only", "prune-backups", "password"].map((key) => ({
    key,
    needs: [],
    ...(key === "own-password" ? inFolder : {}),
  })),
} as unknown as StorageKind;
const keysFor = (values: Values) => applicable(restic, values).map(({ key }) => key);

it("a repository with a password of its own takes no other one", () => {
  expect(keysFor({ repository: "/srv", "own-password": "1" })).not.toContain("password");
  expect(keysFor({ repository: "/srv", "own-password": "0" })).toContain("password");
  expect(keysFor({ repository: "s3:host/a", "own-password": "1" })).toContain("password");
});

it("an append-only repository takes no retention", () => {
  expect(keysFor({ repository: "rest:https://host", "append-only": "1" })).not.toContain("prune-backups");
});

it("a repository may be added without a password, because the cluster may have kept it", () => {
  const settings = ["repository", "password"].map((key) => ({ key, required: 1, needs: [] }));
  const kind = (encrypted: number) =>
    ({ encrypted, settings }) as unknown as Parameters<typeof isComplete>[0];
  expect(isComplete(kind(1), { repository: "/srv", password: "" })).toBe(true);
  expect(isComplete(kind(1), { repository: "", password: "cat" })).toBe(false);
  expect(isComplete(kind(0), { repository: "/srv", password: "" })).toBe(false);
});
