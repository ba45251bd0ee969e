/** Lists all copies of a VM, with the three actions for each: start from it, clone it, delete it. */

import { useState } from "react";
import { Button, Tooltip } from "@patternfly/react-core";
import { nextId } from "../api/guest";
import { useCopies, type CopyRow } from "../api/replication";
import { useRights } from "../api/rights";
import { useProtectionText } from "../i18n/protection";
import { useLanguage } from "../i18n/text";
import { bytes, moment } from "../i18n/units";
import { Failure, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import type { Cluster, Guest } from "../tree/model";
import { CloneDialog, DeleteDialog, RecoverDialog } from "./CopyDialogs";
import { actionsOf, keyOf, lackingPrivilege, missingDisks, type Action } from "./copyModel";

interface Props {
  vmid: number;
  /** Undefined for a VM that no longer exists. */
  guest?: Guest;
  cluster: Cluster;
}

export function Copies({ vmid, guest, cluster }: Props) {
  const { t, language } = useLanguage();
  const { copies: p } = useProtectionText();
  const may = useRights();
  const { data, error, dataUpdatedAt } = useCopies(vmid);
  const [open, setOpen] = useState<{ action: Action; copy: CopyRow; freeVmid: string }>();
  const { failure, attempt } = useAttempt();
  const title = guest ? p.title : p.ofRemoved(vmid);
  if (data === null) return null;
  if (data === undefined)
    return (
      <Panel title={title}>
        <Loading error={error} />
      </Panel>
    );
  const listed = data.filter(({ kind }) => kind !== "unknown");
  const rows = [...listed.filter((row) => row.primary), ...listed.filter((row) => !row.primary)];
  const unseen = data.filter(({ kind }) => kind === "unknown").map(({ node }) => node);
  const timeOf = ({ primary, time }: CopyRow) =>
    primary ? p.now : time ? moment(time, language, new Date(dataUpdatedAt)) : t.unknown;
  const button = (copy: CopyRow, action: Action) => {
    const lacking = lackingPrivilege(action, copy, (...privileges) => may(`/vms/${vmid}`, ...privileges));
    const refused = cluster.quorate ? lacking && t.rights.lacks(lacking) : t.quorum.actionRefused;
    const choose = async () => setOpen({ action, copy, freeVmid: action === "clone" ? await nextId() : "" });
    const link = (
      <Button
        key={action}
        variant="link"
        isInline
        isAriaDisabled={refused !== undefined}
        aria-label={p.does[action](copy.node, timeOf(copy))}
        onClick={() => void attempt(choose)}
      >
        {p.words[action]}
      </Button>
    );
    return refused === undefined ? (
      link
    ) : (
      <Tooltip key={action} content={refused}>
        {link}
      </Tooltip>
    );
  };
  const onClose = () => setOpen(undefined);
  // The list may have changed since the click, for example when the VM's node has failed.
  const copy = open && (rows.find((row) => keyOf(row) === keyOf(open.copy)) ?? open.copy);
  return (
    <Panel title={title}>
      <Failure text={failure ?? error?.message} />
      {rows.length === 0 && <p className="kv-quiet">{p.none}</p>}
      {rows.length > 0 && (
        <SortedTable
          rows={rows}
          columns={[
            [p.time, ({ primary, time }) => (primary ? Infinity : time)],
            [p.node, ({ node }) => node],
            [p.origin, ({ origin = "job" }) => p.origins[origin]],
            [wide(p.space), ({ size }) => size],
          ]}
          keywords={({ copy: id = "" }) => id}
        >
          {(shown) =>
            shown.map((row) => (
              <tr key={keyOf(row)}>
                <th scope="row" title={row.copy}>
                  {timeOf(row)}
                </th>
                <td>
                  {row.node}
                  {unseen.includes(row.node) && <div className="kv-bad">{p.offline}</div>}
                </td>
                <OriginCell row={row} />
                <td className="kv-wide">
                  {row.size ? `${row.kind === "last-state" ? "≤ " : ""}${bytes(row.size, language)}` : ""}
                </td>
                <td className="kv-acts">
                  <span>{actionsOf(row).map((action) => button(row, action))}</span>
                </td>
              </tr>
            ))
          }
        </SortedTable>
      )}
      {data.map(
        ({ node, recorded }) =>
          recorded && (
            <p key={node} className="kv-quiet">
              {p.recorded(node, recorded.split(" ").join(", "))}
            </p>
          ),
      )}
      {unseen.length > 0 && <p className="kv-quiet">{p.unseen(unseen.join(", "))}</p>}
      {copy && open.action === "start" && (
        <RecoverDialog vmid={vmid} guest={guest} rows={data} copies={[copy]} first={copy} onClose={onClose} />
      )}
      {copy && open.action === "clone" && (
        <CloneDialog vmid={vmid} copy={copy} freeVmid={open.freeVmid} onClose={onClose} />
      )}
      {copy && open.action === "delete" && <DeleteDialog vmid={vmid} copy={copy} onClose={onClose} />}
    </Panel>
  );
}

/** Where a copy comes from, and below that what is special about it. */
function OriginCell({ row }: { row: CopyRow }) {
  const { copies: p, recover } = useProtectionText();
  const disks = missingDisks(row);
  const origin = p.origins[row.origin ?? "job"];
  const note = row.primary || row.remark === "neglected" ? undefined : row.note;
  return (
    <td>
      {row.primary ? <strong>{origin}</strong> : origin}
      {note && <div className="kv-quiet">{recover.notes[row.remark ?? ""] ?? note}</div>}
      {disks.length > 0 && <div className="kv-bad">{p.lacks(disks.join(", "))}</div>}
      {row.lacks?.includes("snapshots") && <div className="kv-quiet">{p.lacksSnapshots}</div>}
    </td>
  );
}
