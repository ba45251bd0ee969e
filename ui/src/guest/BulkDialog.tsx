/** The dialogs of the actions on many guests. Each names the guests that it reaches, and those that it leaves out. */

import { useState, type ReactNode } from "react";
import { Checkbox } from "@patternfly/react-core";
import { actOnMany } from "../api/actions";
import { useBackupPlan } from "../api/backup";
import { runOn } from "../api/backupJobs";
import { joinErrors } from "../api/client";
import { changeTags } from "../api/guest";
import { refreshAll } from "../api/live";
import { changePool, usePools } from "../api/pools";
import { useRights } from "../api/rights";
import { Barred } from "../backup/Barred";
import { ReadFailure } from "../errors/Failure";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { Facts } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import { isVm, labelOf, labelsOf, type Cluster, type Guest } from "../tree/model";
import { reachedBy, type BulkAction } from "./bulk";
import { isTag, splitTags, withTags } from "./tagList";

const MAX_NAMED = 20;

interface Props {
  action: Exclude<BulkAction, "protect">;
  selected: readonly Guest[];
  cluster: Cluster;
  onClose: () => void;
}

/** `guests` are those of `selected` that the action reaches. */
type FormProps = Props & { guests: readonly Guest[] };

export function BulkDialog(props: Props) {
  const Form = FORMS[props.action];
  return <Form {...props} guests={reachedBy(props.action, props.selected, useRights())} />;
}

interface FrameProps extends FormProps {
  ready?: boolean;
  /** Sends the requests. Returns the UPID of the task to show, if there is one. */
  send: () => Promise<string | undefined>;
  children: ReactNode;
}

function Frame({ action, selected, guests, ready = true, send, onClose, children }: FrameProps) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { attempt, ...state } = useAttempt();
  const submit = async () => {
    const upid = await send();
    if (upid !== undefined) follow(upid);
    onClose();
  };
  const leftOut = selected.filter((guest) => !guests.includes(guest));
  return (
    <Dialog
      title={t.bulk.titles[action](
        guests.every(isVm) ? t.bulk.count(guests.length) : t.bulk.countGuests(guests.length),
      )}
      attempt={state}
      submit={action === "tags" || action === "pool" ? t.ha.save : t.bulk.names[action].replace("…", "")}
      ready={ready && guests.length > 0}
      onSubmit={() => void attempt(submit)}
      onClose={onClose}
    >
      <Facts
        facts={[
          [t.guests, labelsOf(guests, MAX_NAMED)],
          [t.bulk.leftOut, labelsOf(leftOut, MAX_NAMED)],
        ]}
      />
      {children}
    </Dialog>
  );
}

const idsOf = (guests: readonly Guest[]): number[] => guests.map(({ vmid }) => vmid);

/** Runs `send` for each item, also after an error. Then throws one error that names all items that failed. */
async function sendEach<T>(
  items: readonly T[],
  nameOf: (item: T) => string,
  send: (item: T) => Promise<unknown>,
): Promise<undefined> {
  const errors: [string, Error][] = [];
  for (const item of items)
    await send(item).catch((error: unknown) => errors.push([nameOf(item), error as Error]));
  void refreshAll();
  if (errors.length > 0) throw joinErrors(errors);
}

function Start(props: FormProps) {
  return (
    <Frame {...props} send={() => actOnMany("start", idsOf(props.guests))}>
      {null}
    </Frame>
  );
}

function Shutdown(props: FormProps) {
  const t = useText();
  return (
    <Frame {...props} send={() => actOnMany("shutdown", idsOf(props.guests), { "force-stop": 0 })}>
      <p>{t.bulk.shutdownText}</p>
    </Frame>
  );
}

function Migrate(props: FormProps) {
  const t = useText();
  const targets = props.cluster.nodes
    .filter(({ name, state }) => state === "online" && props.guests.some(({ node }) => node !== name))
    .map(({ name }) => name);
  const [target, setTarget] = useState(
    targets.find((name) => props.guests.every(({ node }) => node !== name)) ?? targets[0] ?? "",
  );
  const guests = props.guests.filter(({ node }) => node !== target);
  const restarted = guests.filter(
    (guest) => !isVm(guest) && guest.state !== "stopped" && guest.state !== "template",
  );
  const send = () => actOnMany("migrate", idsOf(guests), { target, online: 1, "with-local-disks": 1 });
  return (
    <Frame {...props} guests={guests} ready={target !== ""} send={send}>
      <SelectField
        id="target"
        label={t.migrate.target}
        value={target}
        options={plain(targets)}
        onChange={setTarget}
        hint={t.bulk.migrateText}
        error={target === "" ? t.migrate.noTarget : undefined}
      />
      {restarted.length > 0 && <p>{t.containers.restarted(labelsOf(restarted, MAX_NAMED))}</p>}
    </Frame>
  );
}

function Backup(props: FormProps) {
  const t = useText();
  const [chosen, setStorage] = useState<string>();
  const { data: plan, error, isPlaceholderData } = useBackupPlan(idsOf(props.guests), chosen);
  const storage = (isPlaceholderData ? chosen : plan?.storage) ?? "";
  // After an error, a second attempt must not repeat the backups that have begun.
  const [upids] = useState(() => new Map<number, string | undefined>());
  const send = async () => {
    const runs = (plan?.runs ?? [])
      .map((run) => ({ ...run, vmids: run.vmids.filter((vmid) => !upids.has(vmid)) }))
      .filter(({ vmids }) => vmids.length > 0);
    await sendEach(
      runs,
      ({ node }) => node,
      async ({ node, vmids, copies }) => {
        const answer = await runOn(node, { vmid: vmids.join(), storage, ...copies });
        for (const vmid of vmids) upids.set(vmid, answer.startsWith("UPID:") ? answer : undefined);
      },
    );
    return [...upids.values()][0];
  };
  return (
    <Frame {...props} ready={storage !== "" && !isPlaceholderData} send={send}>
      {error && <ReadFailure error={error} />}
      <SelectField
        id="storage"
        label={t.backup.storage}
        value={storage}
        options={plain(plan?.storages ?? [])}
        onChange={setStorage}
        hint={t.bulk.backupText}
        error={plan?.storage === "" ? t.bulk.noStorage : undefined}
      />
      <Barred runs={plan?.runs ?? []} />
      {!props.guests.every(isVm) && <p>{t.containers.backupRule}</p>}
    </Frame>
  );
}

function Tagging(props: FormProps) {
  const t = useText();
  const { guests, cluster } = props;
  const known = splitTags(cluster.guests.map(({ resource }) => resource.tags ?? "").join(";")).sort();
  const [changes, setChanges] = useState<ReadonlyMap<string, boolean>>(new Map());
  const [typed, setTyped] = useState("");
  const invalid = splitTags(typed).find((word) => !isTag(word));
  const all = new Map([...changes, ...splitTags(typed).map((tag) => [tag, true] as const)]);
  /** Returns null if only some of the guests have the tag. */
  const stateOf = (tag: string) => {
    const count = guests.filter(({ resource }) => splitTags(resource.tags).includes(tag)).length;
    return changes.get(tag) ?? (count === guests.length || (count > 0 && null));
  };
  const send = () => sendEach(guests, labelOf, (guest) => changeTags(guest, (tags) => withTags(tags, all)));
  return (
    <Frame {...props} ready={all.size > 0 && invalid === undefined} send={send}>
      {known.length > 0 && (
        <div className="kv-choices" role="group" aria-label={t.fact.tags}>
          {known.map((tag) => (
            <Checkbox
              key={tag}
              id={`tag-${tag}`}
              label={tag}
              isChecked={stateOf(tag)}
              onChange={(_, on) => setChanges(new Map(changes).set(tag, on))}
            />
          ))}
        </div>
      )}
      <Field
        id="tags"
        label={t.bulk.newTags}
        value={typed}
        onChange={setTyped}
        error={invalid && t.bulk.notATag(invalid)}
      />
    </Frame>
  );
}

function Pooling(props: FormProps) {
  const t = useText();
  const { guests } = props;
  const pools = (usePools().data ?? []).map(({ poolid }) => poolid);
  const present = [...new Set(guests.map(({ resource }) => resource.pool ?? ""))];
  const [pool, setPool] = useState(present[0] ?? "");
  const changed = guests.filter(({ resource }) => (resource.pool ?? "") !== pool);
  const send = () =>
    pool === ""
      ? sendEach(present.filter(Boolean), String, (former) =>
          changePool(former, {
            vms: idsOf(guests.filter(({ resource }) => resource.pool === former)).join(),
            delete: 1,
          }),
        )
      : sendEach([pool], String, () => changePool(pool, { vms: idsOf(changed).join(), "allow-move": 1 }));
  return (
    <Frame {...props} ready={changed.length > 0} send={send}>
      <SelectField
        id="pool"
        label={t.pools.pool}
        value={pool}
        options={[{ value: "", label: t.pools.without }, ...plain(pools)]}
        onChange={setPool}
        hint={pools.length === 0 ? t.pools.createFirst : t.pools.rights}
      />
    </Frame>
  );
}

const FORMS: Record<Props["action"], (props: FormProps) => ReactNode> = {
  start: Start,
  shutdown: Shutdown,
  migrate: Migrate,
  backup: Backup,
  tags: Tagging,
  pool: Pooling,
};
