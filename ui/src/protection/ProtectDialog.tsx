/** "Protect this VM": gives a guest a replica, HA and backups, whichever of them it lacks. */

import { useState, type ReactNode } from "react";
import { Alert, Checkbox } from "@patternfly/react-core";
import { takesBackups, useLastBackups } from "../api/backup";
import { useJobs } from "../api/backupJobs";
import { useStorages } from "../api/guest";
import { useHaResources, useHaStatus, useOutlook } from "../api/ha";
import { refreshAll, useGuestConfig, useMigrationCheck } from "../api/live";
import { useReplication } from "../api/replication";
import { useRights } from "../api/rights";
import { MountGaps } from "../guest/MountGaps";
import { mountGaps } from "../guest/mounts";
import { readHa } from "../ha/model";
import { useProtectionText } from "../i18n/protection";
import { useText } from "../i18n/text";
import { ModeField } from "../replication/ModeField";
import { isOutOfSync } from "../replication/model";
import { SyncLine } from "../replication/sync";
import { Dialog } from "../shell/Dialog";
import { plain, SelectField, toOptions } from "../shell/fields";
import { useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { hrefOf, tabFor } from "../shell/route";
import { isVm, labelOf, sidOf, type Cluster, type Guest } from "../tree/model";
import { PARTS, planFor, type Choices, type Facts, type Obstacle, type Part, type Plan } from "./plan";
import { Mark, Progress, type Run } from "./Progress";
import { carryOut } from "./steps";
import "./protection.css";

interface Props {
  guest: Guest;
  cluster: Cluster;
  onClose: () => void;
}

export function ProtectDialog({ guest, cluster, onClose }: Props) {
  const p = useProtectionText();
  const { facts, error } = useFacts(guest, cluster);
  const [choices, setChoices] = useState<Choices>({ wanted: {}, mode: "async", schedule: "*/5" });
  const [run, setRun] = useState<Run>();
  const { attempt, failure, working } = useAttempt();
  const title = p.protect.title(labelOf(guest));
  if (run) {
    return (
      <Dialog title={title} attempt={{ failure, working }} onClose={onClose}>
        <Progress guest={guest} run={run} />
      </Dialog>
    );
  }
  if (!facts) {
    return (
      <Dialog title={title} attempt={{ failure: error?.message, working }} onClose={onClose}>
        {!error && <Loading />}
      </Dialog>
    );
  }
  const plan = planFor(facts, choices);
  const submit = () =>
    attempt(async () => {
      let progress: Run = { steps: plan.steps, outcomes: [], jobsBefore: facts.jobs };
      setRun(progress);
      for (const step of plan.steps) {
        try {
          const outcome = await carryOut(step, facts, choices, p);
          progress = { ...progress, outcomes: [...progress.outcomes, outcome] };
          setRun(progress);
        } catch (cause) {
          // The form returns with a new plan, which leaves out what has been done.
          await refreshAll();
          setRun(undefined);
          throw new Error(p.protect.failed(p.protect.step(step), (cause as Error).message), { cause });
        }
      }
    });
  const isComplete = PARTS.every((part) => plan[part].steps.length === 0);
  return (
    <Dialog
      title={title}
      attempt={{ failure, working }}
      submit={isComplete ? undefined : failure === undefined ? p.protect.submit : p.protect.again}
      ready={plan.steps.length > 0}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Parts facts={facts} plan={plan} choices={choices} onChange={setChoices} onLeave={onClose} />
      <MountGaps gaps={mountGaps(facts.config)} />
    </Dialog>
  );
}

/** Returns all that the plan needs; undefined until every answer is there. */
function useFacts(guest: Guest, cluster: Cluster): { facts?: Facts; error?: Error | undefined } {
  const { node, vmid } = guest;
  const may = useRights();
  const config = useGuestConfig(guest);
  const check = useMigrationCheck(guest);
  const jobs = useReplication(node, vmid);
  const status = useHaStatus();
  const resources = useHaResources();
  const outlook = useOutlook();
  const backupJobs = useJobs();
  const lastBackups = useLastBackups();
  const storages = useStorages(node);
  const answers = [config, check, jobs, status, resources, outlook, backupJobs, lastBackups, storages];
  const missing = answers.filter(({ data, isPlaceholderData }) => data === undefined || isPlaceholderData);
  if (missing.length > 0) return { error: missing.find(({ error }) => error)?.error ?? undefined };
  const usable = (storages.data ?? []).filter(({ active }) => active);
  const remote = usable.filter(({ shared, type }) => Boolean(shared) || type === "restic");
  const facts: Facts = {
    guest,
    cluster,
    may,
    config: config.data ?? {},
    check: check.data ?? null,
    jobs: jobs.data ?? [],
    ha: readHa(status.data ?? [], cluster.nodes),
    resource: resources.data?.find(({ sid }) => sid === sidOf(guest)),
    outlook: outlook.data?.find((row) => row.node === node),
    backupJobs: backupJobs.data ?? [],
    lastBackup: lastBackups.data?.find((row) => row.vmid === vmid),
    storages: takesBackups(usable).map((name) => ({
      name,
      isLocal: !remote.some(({ storage }) => storage === name),
    })),
  };
  return { facts };
}

interface PartsProps {
  facts: Facts;
  plan: Plan;
  choices: Choices;
  onChange: (choices: Choices) => void;
  /** Is called when a link leads to another view. */
  onLeave: () => void;
}

function Parts({ facts, plan, choices, onChange, onLeave }: PartsProps) {
  const t = useText();
  const { protect: p } = useProtectionText();
  const { node } = facts.guest;
  const newJob = plan.replica.steps.find((step) => step.kind === "addJob");
  const schedule = plan.backup.steps.find((step) => step.kind === "schedule");
  const notes = (part: Part) =>
    plan[part].steps.flatMap((step) => {
      const note = p.note(step);
      return note === "" ? [] : [<p key={step.kind}>{note}</p>];
    });
  const details: Record<Part, ReactNode> = {
    replica: newJob && "target" in newJob && (
      <>
        <div className="kv-part-fields">
          <SelectField
            id="target"
            label={t.replication.target}
            value={newJob.target}
            options={plain(plan.targets)}
            onChange={(target) => onChange({ ...choices, target })}
          />
          <SelectField
            id="schedule"
            label={t.replication.schedule}
            value={choices.schedule}
            options={toOptions(t.replication.schedules)}
            onChange={(value) => onChange({ ...choices, schedule: value })}
          />
        </div>
        {isVm(facts.guest) && (
          <ModeField value={choices.mode} onChange={(mode) => onChange({ ...choices, mode })} />
        )}
      </>
    ),
    ha: <p>{t.ha.enableText}</p>,
    backup: schedule && (
      <SelectField
        id="storage"
        label={t.column.storage}
        value={schedule.storage}
        options={plain(facts.storages.map(({ name }) => name))}
        hint={facts.storages.find(({ name }) => name === schedule.storage)?.isLocal && p.localStorage(node)}
        onChange={(storage) => onChange({ ...choices, storage })}
      />
    ),
  };
  const done = { ...p.done, replica: plan.hasLocalDisks ? p.done.replica : p.needless };
  return PARTS.map((part) => {
    const { steps, obstacle, isChosen } = plan[part];
    const lagging = part === "replica" ? facts.jobs.find(isOutOfSync) : undefined;
    if (steps.length === 0) {
      return (
        <div key={part} className="kv-part" role="group" aria-label={p.parts[part]}>
          <Mark state={obstacle || lagging ? "blocked" : "done"} />
          <div>
            <strong>{p.parts[part]}</strong>
            <p>
              {obstacle ? <Reason obstacle={obstacle} guest={facts.guest} onLeave={onLeave} /> : done[part]}
            </p>
            <SyncLine job={lagging} />
          </div>
        </div>
      );
    }
    return (
      <div key={part} className="kv-part" role="group" aria-label={p.parts[part]}>
        <Checkbox
          id={`part-${part}`}
          aria-labelledby={`part-${part}-label`}
          isChecked={isChosen}
          onChange={(_, on) => onChange({ ...choices, wanted: { ...choices.wanted, [part]: on } })}
        />
        <div>
          <label id={`part-${part}-label`} htmlFor={`part-${part}`}>
            {p.parts[part]}
          </label>
          <p>{p.texts[part]}</p>
          {part === "ha" && plan.lacksMajority && (
            <Alert isInline isPlain variant="warning" title={p.noMajority(node)} />
          )}
          {isChosen && details[part]}
          {isChosen && notes(part)}
        </div>
      </div>
    );
  });
}

/** The tabs of the datacenter that mend an obstacle. The others are mended in the guest's hardware. */
const REMEDY_TABS: Partial<Record<Obstacle["kind"], "cluster" | "storage">> = {
  alone: "cluster",
  noStorage: "storage",
  noTarget: "storage",
};

/** Says why a part is not possible, and links to the view that mends it. */
function Reason({ obstacle, guest, onLeave }: { obstacle: Obstacle; guest: Guest; onLeave: () => void }) {
  const t = useText();
  const { protect: p } = useProtectionText();
  if (obstacle.kind === "right") return t.rights.lacks(obstacle.value);
  if (obstacle.kind === "needsReplica") return p.obstacles.needsReplica();
  const tab = REMEDY_TABS[obstacle.kind];
  const devices = tabFor(guest.type, "hardware");
  return (
    <>
      {p.obstacles[obstacle.kind]("value" in obstacle ? obstacle.value : "")}{" "}
      <a
        href={hrefOf(tab ? { view: "datacenter", tab } : { view: "guest", vmid: guest.vmid, tab: devices })}
        onClick={onLeave}
      >
        {p.open(t.tab[tab ?? devices])}
      </a>
    </>
  );
}
