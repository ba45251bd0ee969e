/** Lists a guest's earlier states, each with the actions that apply to it. */

import { useState } from "react";
import { DropdownItem } from "@patternfly/react-core";
import { protect, testBackup } from "../api/backup";
import { useRights } from "../api/rights";
import { useTimeline, type Entry, type Timeline as Listed } from "../api/timeline";
import { lastTestText } from "../backup/lastTest";
import { ReadFailure } from "../errors/Failure";
import { useProtectionText } from "../i18n/protection";
import { useLanguage } from "../i18n/text";
import { useTimelineText } from "../i18n/timeline";
import { bytes, dateAndTime, moment } from "../i18n/units";
import { guestsNodeText } from "../node/absence";
import { missingDisks } from "../replication/copyModel";
import { Failure, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Menu, type RowAction } from "../shell/Menu";
import { Act, Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { useTaskFocus } from "../tasks/focus";
import { isOffline, type Cluster, type Guest } from "../tree/model";
import { EntryDialog, type Choice } from "./EntryDialog";
import { branches, isKept, lacking, measuredSize, placesText, type Action } from "./model";
import "./timeline.css";

interface Props {
  vmid: number;
  /** Undefined for a guest that no longer exists. */
  guest?: Guest | undefined;
  cluster: Cluster;
}

export function TimelineOfRemoved(props: Props) {
  return (
    <Panel title={useTimelineText().ofRemoved(props.vmid)}>
      <Timeline {...props} />
    </Panel>
  );
}

/** `caveat` says why the list may lack entries. */
export function Timeline({ caveat, ...props }: Props & { caveat?: string | undefined }) {
  const { t, language } = useLanguage();
  const l = useTimelineText();
  const { timeline, error, isWhole, nowMs } = useTimeline(props.vmid);
  const [open, setOpen] = useState<Choice>();
  const { actionsOf, failure } = useActions(props, setOpen);
  if (!timeline) return <Loading error={error} />;
  const { entries, unseen } = timeline;
  const branching = branches(entries);
  const nameOf = (entry: Entry) => {
    const word = l.kinds[isKept(entry) ? "last-state" : entry.kind];
    return entry.kind === "snapshot" ? `${word} ${entry.id}` : word;
  };
  const timeOf = ({ time }: Entry) => {
    if (!time) return t.unknown;
    // Today's replicas may be seconds apart.
    const isToday = new Date(time * 1000).toDateString() === new Date(nowMs).toDateString();
    return isToday ? moment(time, language, new Date(nowMs)) : dateAndTime(time, language);
  };
  const placeOf = ({ places }: Entry) => placesText(places, t, language);
  const sizeOf = (entry: Entry) =>
    measuredSize(entry) ? `${entry.at_most ? "≤\u00a0" : ""}${bytes(entry.size, language)}` : "";
  const descent = ({ id, parent = "" }: Entry) => [
    branching.has(id) && l.after(parent),
    // Only after a rollback is that not the newest snapshot.
    id === timeline.parent && id !== entries.find(({ snapshot }) => snapshot)?.id && l.current,
  ];
  return (
    <>
      <Failure text={failure} />
      {error && <ReadFailure error={error} />}
      <Gaps unseen={unseen} />
      {timeline.hidden ? <p className="kv-quiet">{l.hidden}</p> : null}
      {caveat && <p className="kv-quiet">{caveat}</p>}
      {entries.length > 0 && (
        <SortedTable
          rows={entries}
          columns={[
            [l.time, ({ time }) => time],
            [l.state, nameOf],
            [wide(l.place), placeOf],
            [wide(l.size), measuredSize],
          ]}
          keywords={(entry) => `${entry.id} ${timeOf(entry)} ${entry.notes ?? ""}`}
        >
          {(shown) =>
            shown.map((entry) => (
              <tr key={entry.id}>
                <th scope="row" className="kv-timeline-time" title={entry.id}>
                  {timeOf(entry)}
                </th>
                <td className="kv-timeline-state">
                  {nameOf(entry)}
                  <Details entry={entry} more={descent(entry)} now={nowMs / 1000} />
                  <div className="kv-quiet kv-timeline-narrow">{line([placeOf(entry), sizeOf(entry)])}</div>
                </td>
                <td className="kv-wide">{placeOf(entry)}</td>
                <td
                  className="kv-wide kv-timeline-size"
                  title={entry.at_most && measuredSize(entry) ? l.atMost : undefined}
                >
                  {sizeOf(entry)}
                </td>
                <Actions name={`${nameOf(entry)}, ${timeOf(entry)}`} actions={actionsOf(entry)} />
              </tr>
            ))
          }
        </SortedTable>
      )}
      {!isWhole && !error && <p className="kv-quiet">{l.searching}</p>}
      {isWhole && !caveat && entries.length + unseen.length === 0 && <p className="kv-quiet">{l.none}</p>}
      {open && (
        <EntryDialog
          {...props}
          action={open.action}
          // The entry may have changed since the click, for example when the guest's node has failed.
          entry={entries.find(({ id }) => id === open.entry.id) ?? open.entry}
          onClose={() => setOpen(undefined)}
        />
      )}
    </>
  );
}

type Parts = readonly (string | false | 0 | undefined)[];

const line = (parts: Parts): string => parts.filter(Boolean).join(" · ");

/** Names the nodes and storages whose entries are missing. */
function Gaps({ unseen }: Pick<Listed, "unseen">) {
  const { t, language } = useLanguage();
  const l = useTimelineText();
  return unseen.length > 0 && <p className="kv-quiet">{l.unseen(placesText(unseen, t, language))}</p>;
}

/** What is special about an entry. `now` is in Unix seconds. */
function Details({ entry, more, now }: { entry: Entry; more: Parts; now: number }) {
  const { t, language } = useLanguage();
  const { copies: c, recover } = useProtectionText();
  const l = useTimelineText();
  const { copy, places } = entry;
  const tests = (state: string) =>
    places
      .filter(({ verification }) => verification?.state === state)
      .map((place) => {
        const where = places.length > 1 && state === "failed" ? ` (${placesText([place], t, language)})` : "";
        return lastTestText(t, place, now) + where;
      });
  const disks = copy ? missingDisks(copy) : [];
  const quiet = line([
    entry.job === undefined && entry.notes, // a job's own note is English
    entry.expires && l.beforeGoingBack(dateAndTime(entry.expires, language)),
    entry.job !== undefined && l.scheduled(entry.job),
    entry.memory && t.snapshots.withMemory,
    ...more,
    copy?.origin && !["job", "set-aside"].includes(copy.origin) && c.origins[copy.origin],
    copy?.origin === "failover" && copy.remark !== "spare" && l.unreplicated,
    copy?.remark &&
      !["neglected", "present", "orphaned"].includes(copy.remark) &&
      (recover.notes[copy.remark] ?? copy.note),
    !copy && entry.earlier && t.backup.earlier,
    places.some((place) => place.protected) && t.backup.kept,
    tests("ok")[0],
  ]);
  const bad = line([
    entry.removed_storages
      ? l.removed(entry.removed_storages.join(", "))
      : !entry.actions.includes("clone") && l.incomplete,
    disks.length > 0 && c.lacks(disks.join(", ")),
    ...tests("failed"),
  ]);
  return (
    <div title={line(places.map(({ verification }) => verification?.text)) || undefined}>
      {quiet && <div className="kv-quiet kv-notes">{quiet}</div>}
      {bad && <div className="kv-bad">{bad}</div>}
    </div>
  );
}

/** The menu has all actions. On a wide screen, the two usual ones also stand beside it. */
function Actions({ name, actions }: { name: string; actions: readonly RowAction[] }) {
  const { t } = useLanguage();
  const { actions: words } = useTimelineText();
  const usual = actions.filter((action) => action.name === words["go-back"] || action.name === words.files);
  return (
    <td className="kv-acts">
      <span>
        {usual.map(({ name: word, refused, run }) => (
          <span key={word} className="kv-wide">
            <Act name={word} label={`${word}: ${name}`} refused={refused} onClick={run} />
          </span>
        ))}
        <Menu
          label={t.guest.actionsOf(name)}
          look="dots"
          isDisabled={actions.every(({ refused }) => refused)}
        >
          {actions.map(({ name: word, refused, run }) => (
            <DropdownItem key={word} isDisabled={refused !== undefined} description={refused} onClick={run}>
              {word}
            </DropdownItem>
          ))}
        </Menu>
      </span>
    </td>
  );
}

function useActions({ vmid, guest, cluster }: Props, open: (choice: Choice) => void) {
  const { t, language } = useLanguage();
  const l = useTimelineText();
  const may = useRights();
  const { follow } = useTaskFocus();
  const { failure, attempt } = useAttempt();
  const refusal = (action: Action, entry: Entry) => {
    if (!cluster.quorate && action !== "files") return t.quorum.actionRefused;
    const needsHome = entry.snapshot !== undefined || (entry.kind === "backup" && action === "go-back");
    if (guest && needsHome && isOffline(cluster, guest.node)) return guestsNodeText(cluster, guest.node, t);
    const privilege = lacking(action, entry, (...any) => may(`/vms/${vmid}`, ...any));
    return privilege && t.rights.lacks(privilege);
  };
  const ofBackup = ({ places }: Entry): RowAction[] => {
    const isPinned = places.some((place) => place.protected);
    const pin = async () => {
      for (const { node, volid = "" } of places) await protect(node, volid, !isPinned);
    };
    return [
      ...places.map((place) => ({
        name: places.length > 1 ? `${t.backup.test}: ${placesText([place], t, language)}` : t.backup.test,
        run: () => void attempt(async () => follow(await testBackup(place.node, place.volid ?? ""))),
      })),
      { name: isPinned ? t.backup.release : t.backup.protect, run: () => void attempt(pin) },
    ];
  };
  const actionsOf = (entry: Entry): RowAction[] => {
    const common = (isDeletion: boolean) =>
      entry.actions
        .filter((action) => (action === "delete") === isDeletion)
        .map((action) => ({
          name: l.actions[action],
          refused: refusal(action, entry),
          run: () => open({ action, entry }),
        }));
    const describe = { name: t.snapshots.words.describe, run: () => open({ action: "describe", entry }) };
    const own = entry.kind === "backup" ? ofBackup(entry) : entry.snapshot ? [describe] : [];
    return [
      ...common(false),
      ...own.map((each) => ({ ...each, refused: refusal("delete", entry) })),
      ...common(true),
    ];
  };
  return { actionsOf, failure };
}
