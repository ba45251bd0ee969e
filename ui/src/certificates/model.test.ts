import { expect, test } from "vitest";
import { enAcme } from "../i18n/enAcme";
import { domainForm, domainOptions, linkOf, pluginParameters, rowsOf } from "./model";

test("a node's domains survive their form, and unused options are removed", () => {
  const domains = [
    { domain: "a.example.com", plugin: "standalone" },
    { domain: "*.example.com", plugin: "mine", alias: "example.net" },
  ];
  const form = { ...domainForm({ domains }), domain2: " b.example.com, c.example.com" };
  expect(rowsOf(form)).toEqual([0, 1, 2, 3]);
  expect(domainOptions(form, "work", enAcme)).toEqual({
    acme: "account=work,domains=a.example.com;b.example.com;c.example.com",
    acmedomain0: "*.example.com,plugin=mine,alias=example.net",
    delete: "acmedomain1,acmedomain2,acmedomain3,acmedomain4,acmedomain5",
  });
});

test("a form without domains, or with seven by DNS, is refused", () => {
  expect(() => domainOptions({ domain0: " " }, "default", enAcme)).toThrow(enAcme.noDomain);
  expect(() => domainOptions({ domain0: "a b c d e f g", plugin0: "mine" }, "default", enAcme)).toThrow("6");
});

test("a plugin keeps its settings unless one is entered", () => {
  expect(pluginParameters({ api: "cf", "data.CF_Token": "", data: "" })).toEqual({ api: "cf" });
  expect(pluginParameters({ "data.CF_Token": `"a'`, data: "CF_X=1" })).toEqual({
    data: `CF_Token='"a''\nCF_X=1\n`,
  });
});

test("only web addresses become links", () => {
  expect(["https://a/b", "javascript:1"].map(linkOf)).toEqual(["https://a/b", undefined]);
});
