import { expect, test } from "vitest";
import { changed, dayOf, withDelete, withExpiry } from "./values";

test("only changes are sent, and an emptied value is deleted", () => {
  const changes = changed({ a: "1", b: "2", c: "3" }, { a: "1", b: "", c: "4", d: "" });
  expect(withDelete(changes)).toEqual({ c: "4", delete: "b" });
});

test.each(["", "2031-01-01", "2031-07-31"])("the day %j survives a round trip", (day) => {
  expect(dayOf(Number(withExpiry({ expire: day }).expire))).toBe(day);
});

test("an unchanged expiry is not sent", () => {
  expect(withExpiry({ comment: "" })).toEqual({ comment: "" });
});
