import { expect, test } from "vitest";
import { readForm, writeForm } from "./model";

const HOOK = {
  name: "hook",
  method: "post",
  url: "https://example.com/{{ secrets.path }}",
  header: ["name=X-Title,value=w6TDtg=="],
  body: "e3sgbWVzc2FnZSB9fQ==",
  secret: ["name=path"],
};

test("a webhook is shown as text and saved unchanged", () => {
  const form = readForm(HOOK);
  expect(form).toMatchObject({ header: "X-Title: äö", body: "{{ message }}", secret: "path" });
  const { method, url, header, body, secret } = HOOK;
  expect(writeForm("webhook", form, false)).toEqual({ method, url, header, body, secret, delete: "comment" });
});

test("a secret with a value is set, and a password that is not typed stays", () => {
  expect(writeForm("webhook", { secret: "path=a=b" }, true)).toEqual({ secret: ["name=path,value=YT1i"] });
  const sent = writeForm("smtp", { server: "mail", mailto: "a@x.org, b@x.org", username: "" }, false);
  expect(sent).toMatchObject({ server: "mail", mailto: ["a@x.org", "b@x.org"] });
  expect("password" in sent).toBe(false);
  expect(String(sent.delete).split(",")).toContain("username");
});
