import { expect, test } from "vitest";
import openapi from "../../../src/kvorum/api/declaration/openapi.json?raw";
import { ERROR_TEXTS, parameterError, sentenceFor } from "../i18n/errors";
import { readCluster } from "../tree/model";
import { helpFor } from "./help";

type Codes = Record<string, { values: string[] }>;
const CODES = (JSON.parse(openapi) as { components: { schemas: { ErrorCause: { "x-codes": Codes } } } })
  .components.schemas.ErrorCause["x-codes"];

const clusterWith = (guest: { status: string; lock?: string }) =>
  readCluster(
    [{ type: "node", id: "node/n1", name: "n1", nodeid: 0, online: 1, ip: "", local: 1 }],
    [{ id: "qemu/100", type: "qemu", node: "n1", vmid: 100, ...guest }],
  );

test.each(["en", "de"] as const)("each of the server's codes has sentences in %s", (language) => {
  expect(Object.keys(ERROR_TEXTS[language].sentences).sort()).toEqual(Object.keys(CODES).sort());
  for (const [code, { values }] of Object.entries(CODES)) {
    const sent = Object.fromEntries(values.map((name) => [name, "x"]));
    const sentence = sentenceFor({ code, values: sent }, language);
    expect(sentence, `${code} uses a value that the server does not send`).toBeDefined();
    expect(sentence).not.toMatch(/--\w|\b(qm|pvesm|pvecm|pvesr|ha-manager|systemctl|apt) /);
  }
});

test("a button reads only the values that the server sends", () => {
  for (const [code, declared] of Object.entries(CODES)) {
    const get = (_: object, name: string) => {
      expect(declared.values, code).toContain(name);
      return 100;
    };
    helpFor({ code, values: new Proxy({}, { get }) }, clusterWith({ status: "running" }), "n1");
  }
});

test("an unknown code, or one without its values, keeps the server's text", () => {
  expect(sentenceFor({ code: "constructor", values: {} }, "de")).toBeUndefined();
  expect(sentenceFor({ code: "guest-locked", values: { vmid: 100 } }, "de")).toBeUndefined();
});

test("an old error offers nothing that no longer fits the guest", () => {
  const running = { code: "guest-running", values: { vmid: 100 } };
  expect(helpFor(running, clusterWith({ status: "running" }), "n1").remedy).toMatchObject({
    action: "shutdown",
  });
  expect(helpFor(running, clusterWith({ status: "stopped" }), "n1").remedy).toBeUndefined();
  const locked = { code: "guest-locked", values: { vmid: 100, lock: "backup" } };
  expect(helpFor(locked, clusterWith({ status: "stopped", lock: "backup" }), "n1").fix?.kind).toBe("unlock");
  expect(helpFor(locked, clusterWith({ status: "stopped", lock: "suspended" }), "n1").fix).toBeUndefined();
});

test("a parameter's error has the page's name for it, and is never English on the German page", () => {
  const cause = { code: "wrong-form", values: { example: "192.0.2.7/24" } };
  const { label, text } = parameterError("ipconfig0", "ip=7 is wrong", cause, "de");
  expect([label, text.includes("192.0.2.7/24")]).toEqual(["IP-Adresse", true]);
  expect(parameterError("net0", "is wrong", undefined, "de").text).toBe(ERROR_TEXTS.de.refusedValue);
  expect(parameterError("constructor", "is wrong", undefined, "en")).toEqual({
    label: "constructor",
    text: "is wrong",
  });
});
