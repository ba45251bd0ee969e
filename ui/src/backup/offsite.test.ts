import { expect, it } from "vitest";
import { isComplete, NEW_PLACE, printOffsite } from "./offsite";

const login = { username: "key", serverPassword: "secret" };
const form = { ...NEW_PLACE, ...login, address: "host/bucket", password: "cat", repeated: "cat" };

it.each([
  ["s3", "host/bucket", "s3:host/bucket"],
  ["s3", "s3:http://host:9000/bucket", "s3:http://host:9000/bucket"],
  ["sftp", "me@host:/srv", "sftp:me@host:/srv"],
  ["sftp", "sftp://me@host:22/srv", "sftp://me@host:22/srv"],
  ["rest", "host:8000/name", "rest:https://host:8000/name"],
  ["rest", "http://host/name", "rest:http://host/name"],
] as const)("the %s address %s is sent as %s", (server, address, repository) => {
  expect(printOffsite({ ...form, server, address })).toMatchObject({ repository });
});

it("sends nothing from the fields that are hidden", () => {
  expect(printOffsite({ ...form, server: "sftp", address: "host:/srv", isAppendOnly: true })).toEqual({
    storage: "offsite",
    repository: "sftp:host:/srv",
    password: "cat",
    "append-only": 1,
  });
});

it("keeps all backups if the user empties the rules", () => {
  expect(printOffsite({ ...form, rules: { "keep-daily": "" } })["prune-backups"]).toBe("keep-all=1");
});

it("needs the password twice, and keys for S3", () => {
  expect(isComplete(form)).toBe(true);
  expect(isComplete({ ...form, repeated: "cut" })).toBe(false);
  expect(isComplete({ ...form, username: "" })).toBe(false);
  expect(isComplete({ ...form, username: "", server: "rest" })).toBe(true);
});
