/** Shows the plan of "Protect" part by part, with the choices that the user can change. */

import { Alert, Checkbox } from "@patternfly/react-core";
import type { Choices, Plan } from "../api/protect";
import { useProtectionText } from "../i18n/protection";
import { useLanguage, useText } from "../i18n/text";
import { bytes } from "../i18n/units";
import { useVerdictText } from "../i18n/verdict";
import { NEWEST } from "../replication/model";
import { ModeField } from "../replication/ModeField";
import { CheckField, plain, SelectField, toOptions } from "../shell/fields";
import { hrefOf, tabFor } from "../shell/route";
import { isVm, labelsOf, type Guest } from "../tree/model";
import { worstOf } from "./Findings";
import { Objections } from "./Objections";
import {
  chosenSteps,
  common,
  isChosen,
  lacksRoom,
  PARTS,
  tightest,
  type GuestPlan,
  type Obstacle,
  type Part,
  type Shortage,
} from "./plan";
import { Mark } from "./Progress";

const MAX_NAMED = 8;

interface Props {
  guests: readonly Guest[];
  plan: Plan;
  choices: Choices;
  onChange: (choices: Choices) => void;
  /** Is called when a link leads to another view. */
  onLeave: () => void;
}

export function Parts(props: Props) {
  return PARTS.map((part) => <OnePart key={part} part={part} {...props} />);
}

/** Names the guests that get the option "Start with the node". */
export function Onboot({ guests, plan }: Pick<Props, "guests" | "plan">) {
  const { protect: p } = useProtectionText();
  const getting = plan.guests.filter(({ onboot }) => onboot);
  return getting.length > 0 && <p>{p.onboot(namesOf(getting, guests))}</p>;
}

/** Names the containers that the task restarts, and lets the user prevent that. */
export function Restart({ guests, plan, choices, onChange }: Omit<Props, "onLeave">) {
  const { protect: p } = useProtectionText();
  const restarted = getting(plan, "replica", "restart").map(({ guest }) => guest);
  if (restarted.length === 0 && choices.restart !== 0) return null;
  return (
    <CheckField
      id="restart"
      label={p.restart}
      description={restarted.length > 0 ? p.restartText(namesOf(restarted, guests)) : undefined}
      checked={choices.restart !== 0}
      onChange={(on) => onChange({ ...choices, restart: on ? undefined : 0 })}
    />
  );
}

/** Returns a function that adds the figures of what does not fit to a sentence. */
function useFigures() {
  const { t, language } = useLanguage();
  const { protect: p } = useProtectionText();
  return (text: string, shortage: Shortage | undefined): string => {
    if (shortage === undefined) return text;
    const { storage, node, need, free } = shortage;
    const room = p.space.free(t.backup.on(storage, node), bytes(free, language));
    return `${text} ${p.space.needed(bytes(need, language))} ${room}`;
  };
}

function OnePart({ part, ...props }: Props & { part: Part }) {
  const t = useText();
  const { protect: p } = useProtectionText();
  const { levels } = useVerdictText();
  const withFigures = useFigures();
  const { guests, plan, choices, onChange, onLeave } = props;
  const open = plan.guests.filter((guest) => guest[part].steps.length > 0);
  const isBlocked = plan.guests.some((guest) => guest[part].obstacle);
  const objections = <Objections {...{ part, plan, onLeave }} namesOf={(plans) => namesOf(plans, guests)} />;
  if (open.length === 0) {
    const level = worstOf(plan.guests.flatMap((guest) => guest[part].findings));
    const needless = part === "replica" ? p.needless : p.waived;
    const done = plan.guests[0]?.[part].state === "needless" ? needless : p.done[part];
    return (
      <div className="kv-part" role="group" aria-label={p.parts[part]}>
        {level === "fine" ? (
          <Mark state={isBlocked ? "blocked" : "done"} />
        ) : (
          <Mark state={level === "broken" ? "failed" : "blocked"} label={levels[level]} />
        )}
        <div>
          <strong>{p.parts[part]}</strong>
          {!isBlocked && <p>{guests.length > 1 ? p.noneLacks : done}</p>}
          <Obstacles part={part} {...props} />
          {part === "backup" && <BackupFields {...props} />}
          {objections}
        </div>
      </div>
    );
  }
  const isOn = choices[part] === undefined ? isChosen(plan, part) : choices[part] === 1;
  const chosen = open.filter((guest) => guest[part].state === "chosen");
  const notes = chosen.flatMap((guest) => guest[part].steps.map(p.note));
  // Guests with the same caution share it, with the figures of the first.
  const warnings = new Map<string, Shortage | undefined>();
  for (const { code, value, shortage } of open.flatMap((guest) => guest[part].warnings)) {
    const text = p.warnings[code](code === "shorter-retention" ? (p.retentions[value] ?? value) : value);
    if ((isOn || part === "ha") && !warnings.has(text)) warnings.set(text, shortage);
  }
  return (
    <div className="kv-part" role="group" aria-label={p.parts[part]}>
      <Checkbox
        id={`part-${part}`}
        aria-labelledby={`part-${part}-label`}
        isChecked={isOn}
        onChange={(_, on) => onChange({ ...choices, [part]: on ? 1 : 0 })}
      />
      <div>
        <label id={`part-${part}-label`} htmlFor={`part-${part}`}>
          {p.parts[part]}
        </label>
        <p>{p.texts[part]}</p>
        {guests.length > 1 && chosen.length > 0 && <p>{p.gets(namesOf(chosen, guests))}</p>}
        {isOn && part === "replica" && <ReplicaFields {...props} />}
        {isOn && part === "ha" && <p>{t.ha.enableText}</p>}
        {isOn && part === "backup" && <BackupFields {...props} />}
        {notes.some(Boolean) && <p>{[...new Set(notes)].filter(Boolean).join(" ")}</p>}
        {[...warnings].map(([text, shortage]) => (
          <Alert key={text} component="p" isInline variant="warning" title={withFigures(text, shortage)} />
        ))}
        <Obstacles part={part} {...props} />
        {objections}
      </div>
    </div>
  );
}

const namesOf = (plans: readonly GuestPlan[], guests: readonly Guest[]): string =>
  labelsOf(
    guests.filter(({ vmid }) => plans.some((plan) => plan.vmid === vmid)),
    MAX_NAMED,
  );

/** Returns the guests that get a step of this kind, each with the step's settings. */
const getting = (plan: Plan, part: Part, kind: string) =>
  plan.guests.flatMap((guest) =>
    chosenSteps(guest, part).flatMap((step) => (step.kind === kind ? [{ guest, ...step.settings }] : [])),
  ) as ({ guest: GuestPlan } & Partial<Record<keyof Choices | "schedule" | "offsite-storage", string>>)[];

function ReplicaFields({ guests, plan, choices, onChange }: Props) {
  const t = useText();
  const { protect: p } = useProtectionText();
  const added = getting(plan, "replica", "add-job");
  const [first] = added;
  if (first === undefined) return null;
  const spread = added.length > 1 ? [{ value: "", label: p.spread }] : [];
  const [history = NEWEST, ...others] = new Set(added.map((job) => job["prune-points"] ?? NEWEST));
  const best = added.length > 1 ? [{ value: "", label: p.bestHistory }] : [];
  return (
    <>
      <div className="kv-part-fields">
        <SelectField
          id="target"
          label={t.replication.target}
          value={choices.target ?? (added.length > 1 ? "" : (first.target ?? ""))}
          options={[...spread, ...plain([...new Set(added.flatMap(({ guest }) => guest.targets))])]}
          onChange={(target) => onChange({ ...choices, target: target || undefined })}
        />
        <SelectField
          id="schedule"
          label={t.replication.schedule}
          value={choices["replica-schedule"] ?? first.schedule ?? ""}
          options={toOptions(t.replication.schedules)}
          onChange={(schedule) => onChange({ ...choices, "replica-schedule": schedule })}
        />
      </div>
      <SelectField
        id="prune-points"
        label={t.replication.kept}
        value={choices["prune-points"] ?? (others.length > 0 ? "" : history)}
        options={[...best, ...toOptions(t.replication.histories)]}
        onChange={(rules) => onChange({ ...choices, "prune-points": rules || undefined })}
      />
      {guests.some(isVm) && (
        <ModeField
          value={choices.mode === "sync" ? "sync" : "async"}
          onChange={(mode) => onChange({ ...choices, mode })}
        />
      )}
    </>
  );
}

function BackupFields({ plan, choices, onChange }: Props) {
  const { t, language } = useLanguage();
  const { protect: p } = useProtectionText();
  const scheduled = getting(plan, "backup", "schedule");
  const blocked = plan.guests.filter(lacksRoom);
  const offers = [...scheduled.map(({ guest }) => guest), ...blocked].map(({ storages }) => storages);
  if (offers.length === 0) return null;
  const [storage = "", ...otherStorages] = new Set(offers.map(([best]) => best));
  const best = otherStorages.length > 0 ? [{ value: "", label: p.bestStorage }] : [];
  const [retention = "", ...others] = new Set(scheduled.map((job) => job["prune-backups"]));
  const offsite = scheduled.map((job) => job["offsite-storage"]).find(Boolean);
  return (
    <>
      <div className="kv-part-fields">
        <SelectField
          id="storage"
          label={t.column.storage}
          value={choices.storage ?? (otherStorages.length > 0 ? "" : storage)}
          options={[...best, ...plain(common(offers))]}
          onChange={(storage) => onChange({ ...choices, storage: storage || undefined })}
        />
        <SelectField
          id="prune-backups"
          label={p.retention}
          value={choices["prune-backups"] ?? (others.length > 0 ? "" : retention)}
          options={[{ value: "", label: p.bestRetention }, ...toOptions(p.retentions)]}
          onChange={(rules) => onChange({ ...choices, "prune-backups": rules || undefined })}
        />
      </div>
      <CheckField
        id="incremental"
        label={p.incremental}
        checked={choices.incremental !== 0}
        onChange={(on) => onChange({ ...choices, incremental: on ? undefined : 0 })}
      />
      {(offsite !== undefined || choices.offsite === 0) && (
        <CheckField
          id="offsite"
          label={p.offsite}
          description={offsite && `${t.column.storage}: ${offsite}`}
          checked={choices.offsite !== 0}
          onChange={(on) => onChange({ ...choices, offsite: on ? undefined : 0 })}
        />
      )}
      {tightest(plan.space).map(({ storage, node, backups = 1, need, free, deduplicates, fits }) => {
        const place = node === undefined ? storage : t.backup.on(storage, node);
        const size = bytes(need, language);
        const needs = deduplicates ? p.space.shared(size) : p.space.full(backups, size);
        const text = free === undefined ? needs : `${needs} ${p.space.free(place, bytes(free, language))}`;
        if (fits) return <p key={place}>{text}</p>;
        return (
          <Alert key={place} component="p" isInline variant="warning" title={`${text} ${p.space.short}`} />
        );
      })}
    </>
  );
}

/** Says why a part is not possible, once for all guests with the same reason. */
function Obstacles({ part, guests, plan, onLeave }: Props & { part: Part }) {
  const groups = new Map<string, { obstacle: Obstacle; plans: GuestPlan[] }>();
  for (const guest of plan.guests) {
    const { obstacle } = guest[part];
    const key = `${obstacle?.code} ${obstacle?.value}`;
    if (obstacle) groups.set(key, { obstacle, plans: [...(groups.get(key)?.plans ?? []), guest] });
  }
  return [...groups].map(([key, { obstacle, plans }]) => (
    <p key={key}>
      {guests.length > 1 && <strong>{namesOf(plans, guests)}: </strong>}
      <Reason
        obstacle={obstacle}
        guest={guests.find(({ vmid }) => plans.length === 1 && vmid === plans[0]?.vmid)}
        onLeave={onLeave}
      />
    </p>
  ));
}

/** The tab that mends an obstacle: one of the datacenter, or the guest's hardware. */
const REMEDIES: Partial<Record<Obstacle["code"], "cluster" | "storage" | "hardware">> = {
  alone: "cluster",
  "job-storage": "storage",
  "no-storage": "storage",
  "no-target": "storage",
  "no-room-for-replica": "storage",
  "no-room-for-backups": "storage",
  "silent-storage": "storage",
  "no-snapshots": "hardware",
  excluded: "hardware",
  bound: "hardware",
  unfit: "hardware",
};

interface ReasonProps {
  obstacle: Obstacle;
  /** Undefined if several guests have the obstacle. */
  guest: Guest | undefined;
  onLeave: () => void;
}

function Reason({ obstacle: { code, value, shortage }, guest, onLeave }: ReasonProps) {
  const t = useText();
  const withFigures = useFigures();
  const { protect: p } = useProtectionText();
  if (code === "right") return t.rights.lacks(value);
  const remedy = REMEDIES[code];
  const route =
    remedy === "hardware"
      ? guest && ({ view: "guest", vmid: guest.vmid, tab: tabFor(guest.type, "hardware") } as const)
      : remedy && ({ view: "datacenter", tab: remedy } as const);
  return (
    <>
      {withFigures(p.obstacles[code](value), shortage)}{" "}
      {route && (
        <a href={hrefOf(route)} onClick={onLeave}>
          {p.open(t.tab[route.tab])}
        </a>
      )}
    </>
  );
}
