import { expect, test } from "vitest";
import { flatten, parametersFor } from "./options";

const options = { bwlimit: "default=10,move=20", crs: { ha: "static", unknown: "1" }, mac_prefix: "02" };

test("properties are read from objects and from texts", () => {
  expect(flatten(options)).toMatchObject({ "bwlimit.move": "20", "crs.ha": "static", mac_prefix: "02" });
});

test("a change keeps the other properties, and an empty option is deleted", () => {
  const changes = { "crs.ha": "dynamic", "bwlimit.default": "", "bwlimit.move": "", mac_prefix: "" };
  expect(parametersFor(options, changes)).toEqual({
    crs: "ha=dynamic,unknown=1",
    delete: "bwlimit,mac_prefix",
  });
  expect(parametersFor(options, { "ha.timing": "", "ha.shutdown_policy": "freeze" })).toEqual({
    ha: "timing=,shutdown_policy=freeze",
  });
});
