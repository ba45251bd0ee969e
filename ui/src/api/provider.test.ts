import { expect, test } from "vitest";
import { parseProviderAnswer } from "./provider";

test("a provider's answer is accepted only in the tab where the login began", () => {
  expect(parseProviderAnswer("?code=c&state=s", "s")).toEqual({ code: "c", state: "s" });
  expect(parseProviderAnswer("?code=c&state=s", "other")).toBeUndefined();
  expect(parseProviderAnswer("?code=c&state=s", null)).toBeUndefined();
  expect(parseProviderAnswer("?code=c&state=", "")).toBeUndefined();
  expect(parseProviderAnswer("", "s")).toBeUndefined();
});

test("a provider's refusal is shown in its own words", () => {
  expect(parseProviderAnswer("?error=access_denied&state=s", "s")).toEqual({ refusal: "access_denied" });
  expect(parseProviderAnswer("?error=x&error_description=Not+you&state=s", "s")).toEqual({
    refusal: "Not you",
  });
});
