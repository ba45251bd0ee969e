import { describe, expect, it } from "vitest";
import type { BackupJob } from "../api/backupJobs";
import { isComplete, NEW_JOB, printJob, printNewJob, readJob } from "./jobForm";

const NIGHTLY: BackupJob = {
  id: "backup-1",
  type: "vzdump",
  enabled: 1,
  schedule: "21:00",
  "next-run": 1_800_000_000,
  all: 1,
  storage: "nas",
  mode: "snapshot",
  compress: "zstd",
  "restore-test": 1,
  "prune-backups": "keep-daily=7,keep-weekly=4",
};

describe("printJob", () => {
  it("sends every setting of a new job", () => {
    const form = {
      ...NEW_JOB,
      choice: "exclude" as const,
      vmids: ["101", "102"],
      retention: "rules" as const,
    };
    expect(printJob({ ...form, values: { ...form.values, storage: "nas", "restore-test": "1" } })).toEqual({
      ...{
        all: 1,
        exclude: "101,102",
        schedule: "02:00",
        storage: "nas",
      },
      ...{
        "repeat-missed": "1",
        "restore-test": "1",
        "notes-template": "{{guestname}}",
        "prune-backups": "keep-daily=7,keep-weekly=4",
      },
    });
  });

  it("sends nothing for an unchanged job", () => {
    const rows: BackupJob[] = [
      NIGHTLY,
      { ...NIGHTLY, exclude: "101" },
      { id: "a", enabled: 0, vmid: "100,101", storage: "local", mode: "stop", remove: 0 },
      {
        id: "b",
        enabled: 1,
        pool: "web",
        storage: "local",
        mode: "suspend",
        "prune-backups": "keep-all=1",
        "repeat-missed": 0,
      },
      {
        id: "c",
        enabled: 1,
        exclude: "100",
        dumpdir: "/backup",
        script: "/usr/local/bin/hook",
        fleecing: "enabled=1",
      },
    ];
    for (const row of rows) expect(printJob(readJob(row), readJob(row))).toEqual({});
  });

  it("deletes emptied settings, and sends a changed VM selection in full", () => {
    const before = readJob({ ...NIGHTLY, comment: "old", exclude: "101" });
    const after = {
      ...before,
      choice: "all" as const,
      retention: "storage" as const,
      values: { ...before.values, comment: "", "restore-test": "" },
    };
    expect(printJob(after, before)).toEqual({ all: 1, delete: "comment,restore-test,prune-backups,exclude" });
  });

  it("reads structured settings like their texts", () => {
    const texts = { ...NIGHTLY, fleecing: "enabled=0", "exclude-path": "/a,/b" } as unknown as BackupJob;
    const structured = {
      ...NIGHTLY,
      "prune-backups": { "keep-daily": 7, "keep-weekly": 4 },
      fleecing: { enabled: 0 },
      "exclude-path": ["/a", "/b"],
    };
    expect(readJob(structured)).toEqual(readJob(texts));
  });

  it("deletes remove=0 when a job that kept every backup gets retention rules", () => {
    const before = readJob({ ...NIGHTLY, "prune-backups": undefined, remove: 0 });
    expect(before.retention).toBe("all");
    expect(printJob({ ...before, retention: "rules", rules: { "keep-last": "3" } }, before)).toEqual({
      "prune-backups": "keep-last=3",
      delete: "remove",
    });
  });
});

describe("isComplete", () => {
  const form = { ...NEW_JOB, values: { ...NEW_JOB.values, storage: "nas" } };
  it("requires a schedule, a storage, VMs and a valid retention", () => {
    expect(isComplete(form)).toBe(true);
    expect(isComplete(NEW_JOB)).toBe(false);
    expect(isComplete({ ...form, values: { ...form.values, schedule: "" } })).toBe(false);
    expect(isComplete({ ...form, choice: "vmid" })).toBe(false);
    expect(isComplete({ ...form, choice: "pool" })).toBe(false);
    expect(isComplete({ ...form, retention: "rules", rules: { "keep-last": "" } })).toBe(false);
  });
});

describe("a new job", () => {
  const shown = { ...NEW_JOB.values, storage: "local", settings: "1", "second-node": "auto" };
  const needed = {
    all: 1,
    schedule: "02:00",
    storage: "local",
    "prune-backups": "keep-daily=7,keep-weekly=4",
  };

  it("leaves the defaults to the server", () => {
    expect(printNewJob({ ...NEW_JOB, values: shown }, "auto")).toEqual(needed);
  });

  it("names each default that the user has cleared", () => {
    const cleared = { settings: "", "second-node": "", "repeat-missed": "", "notes-template": "" };
    expect(printNewJob({ ...NEW_JOB, values: { ...shown, ...cleared } }, "auto")).toEqual({
      ...needed,
      ...{ settings: 0, "second-copy": 0, "repeat-missed": 0, "notes-template": "" },
    });
  });

  it("shows the defaults that it has got", () => {
    const row = { ...NIGHTLY, "kvorum-defaults": { "repeat-missed": "1" } };
    expect(readJob(row).values["repeat-missed"]).toBe("1");
  });
});

describe("a job with further places", () => {
  const further = { "second-storage": "usb", "second-prune-backups": "keep-last=2", "offsite-storage": "s3" };
  const before = readJob({ ...NIGHTLY, ...further, "restore-test-days": 30 });
  const changed = (values: object) =>
    printJob({ ...before, values: { ...before.values, ...values } }, before);

  it("keeps them when something else changes", () => {
    expect(before.values).toMatchObject({ ...further, "restore-test-days": "30" });
    expect(changed({ comment: "new" })).toEqual({ comment: "new" });
  });

  it("loses the second storage's retention with that storage", () => {
    const deleted = "second-storage,second-prune-backups";
    expect(changed({ "second-storage": "", "second-node": "auto" })).toEqual({
      "second-node": "auto",
      delete: deleted,
    });
  });
});
