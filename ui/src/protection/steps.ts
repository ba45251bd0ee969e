/** Sends the requests for the steps of a plan. */

import { backUp } from "../api/backup";
import { addJob as addBackupJob, addToJob } from "../api/backupJobs";
import { setOptions } from "../api/guest";
import { addResource, changeResource, enableHaOn, readHaStatus } from "../api/ha";
import { addJob, runJob, switchJob } from "../api/replication";
import { NEW_JOB, printJob } from "../backup/jobForm";
import { withoutCds } from "../guest/migration";
import { nodesToEnable, readHa } from "../ha/model";
import type { ProtectionText } from "../i18n/protection";
import { sidOf } from "../tree/model";
import { BACKUP_SCHEDULE, type Choices, type Facts, type Step } from "./plan";

export interface Outcome {
  /** The task that the step has started. */
  upid?: string;
  warnings?: readonly string[];
}

const REPORT_TRIES = 60;
const REPORT_POLL_MS = 1_000;

/** Carries out one step. A replication run and a backup are only started. Throws the server's error. */
export async function carryOut(
  step: Step,
  facts: Facts,
  choices: Choices,
  p: ProtectionText,
): Promise<Outcome> {
  const { node, vmid } = facts.guest;
  switch (step.kind) {
    case "eject":
      await setOptions(
        facts.guest,
        withoutCds(
          facts.config,
          step.drives.map(([key]) => key),
        ),
      );
      return {};
    case "addJob":
      await addJob(step.id, step.target, {
        schedule: choices.schedule,
        mode: choices.mode === "sync" ? "sync" : undefined,
      });
      return {};
    case "enableJob":
      await switchJob(step.id, true);
      return {};
    case "replicate":
      await runJob(node, step.id);
      return {};
    case "enableHa":
      await enableHaOn(step.nodes);
      await waitForHa(facts, p);
      return {};
    case "manage": {
      const [sid, settings] = [sidOf(facts.guest), { state: step.state }];
      if (step.isListed) {
        await changeResource(sid, settings);
        return {};
      }
      // The dialog shows the first replica's progress instead of HA's warning about it.
      const warnings = (await addResource(sid, settings)).filter(({ code }) => code !== "ha-replica-pending");
      return { warnings: warnings.map(({ text }) => text) };
    }
    case "schedule": {
      const values = { ...NEW_JOB.values, schedule: BACKUP_SCHEDULE, storage: step.storage };
      if (step.job) await addToJob(step.job.id, vmid);
      else await addBackupJob(printJob({ ...NEW_JOB, choice: "vmid", vmids: [String(vmid)], values }));
      return {};
    }
    case "backUp": {
      const options = { storage: step.storage, mode: "snapshot", "notes-template": "{{guestname}}" };
      // The user has not asked to delete older backups now.
      return { upid: await backUp(node, vmid, { ...options, remove: 0 }) };
    }
  }
}

/** Waits until the HA services report. No event announces that. */
async function waitForHa({ cluster }: Facts, p: ProtectionText): Promise<void> {
  for (let tries = 1; ; tries += 1) {
    const missing = nodesToEnable(readHa(await readHaStatus(), cluster.nodes));
    if (missing.length === 0) return;
    if (tries === REPORT_TRIES) throw new Error(p.protect.haSilent(missing.join(", ")));
    await new Promise((resolve) => setTimeout(resolve, REPORT_POLL_MS));
  }
}
