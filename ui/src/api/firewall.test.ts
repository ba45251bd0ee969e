import { beforeEach, expect, test, vi } from "vitest";
import { ApiError } from "./client";
import { switchCard } from "./firewall";
import { setOptions } from "./guest";

vi.mock("../i18n/current", () => ({ words: () => ({}) }));
vi.mock("./guest", () => ({ setOptions: vi.fn() }));
vi.mock("./live", () => ({
  readConfig: () => Promise.resolve({ net0: "virtio,bridge=vmbr0", digest: "a" }),
}));

const GUEST = { type: "qemu", node: "n1", vmid: 100 } as const;
const PENDING = "no filter; the change is pending and takes effect at the next start";
const set = vi.mocked(setOptions);
const refusal = (net0: string) => new ApiError(400, { message: "refused", fields: { net0 } });

beforeEach(() => {
  set.mockReset().mockResolvedValue();
});

test("a switch that the running guest refuses is taken back", async () => {
  set.mockRejectedValueOnce(refusal(PENDING));
  await expect(switchCard(GUEST, "net0", true)).rejects.toThrow(/^no filter$/);
  expect(set).toHaveBeenLastCalledWith(GUEST, { net0: "virtio,bridge=vmbr0" });
});

test("a switch that can't be taken back is said to be pending", async () => {
  set.mockRejectedValueOnce(refusal(PENDING)).mockRejectedValueOnce(new Error("no quorum"));
  await expect(switchCard(GUEST, "net0", true)).rejects.toThrow(PENDING);
});

test("a switch that has changed nothing writes nothing more", async () => {
  set.mockRejectedValueOnce(refusal("invalid"));
  await expect(switchCard(GUEST, "net0", true)).rejects.toThrow("invalid");
  expect(set).toHaveBeenCalledTimes(1);
});
