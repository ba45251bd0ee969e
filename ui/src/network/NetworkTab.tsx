/** A node's interfaces with all pending changes, and the buttons to apply or revert these. */

import { useState } from "react";
import { Alert, Button, DropdownItem } from "@patternfly/react-core";
import {
  applyNetwork,
  confirmNetwork,
  removeInterface,
  revertNetwork,
  useInterfaces,
  type InterfaceRow,
} from "../api/network";
import { useRights } from "../api/rights";
import { ReadFailure } from "../errors/Failure";
import { useText } from "../i18n/text";
import { Loading } from "../shell/Loading";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { Dialog } from "../shell/Dialog";
import { Failure, useAttempt } from "../shell/form";
import { Menu } from "../shell/Menu";
import { Act, Panel } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import { InterfaceDialog } from "./InterfaceDialog";
import { addressesOf, diffLines, isOn, CREATABLE_TYPES, componentsText, type CreatableType } from "./model";

type DialogState =
  | { action: "make"; type: CreatableType }
  | { action: "edit" | "remove"; row: InterfaceRow }
  | { action: "apply" };

export default function NetworkTab({ node }: { node: string }) {
  const t = useText();
  const network = useInterfaces(node);
  const allowed = useRights()(`/nodes/${node}`, "Sys.Modify");
  const [dialog, setDialog] = useState<DialogState>();
  const close = () => setDialog(undefined);
  if (network.data === undefined) {
    return <Loading error={network.error} />;
  }
  const { data: rows, changes } = network.data;
  return (
    <div className="kv-stack">
      {network.error && <ReadFailure error={network.error} />}
      {!allowed && <Alert isInline isPlain variant="info" title={t.rights.readOnly("Sys.Modify")} />}
      <PendingChanges
        node={node}
        changes={changes}
        allowed={allowed}
        onApply={() => setDialog({ action: "apply" })}
      />
      <Panel
        title={t.network.title}
        aside={<CreateMenu allowed={allowed} onCreate={(type) => setDialog({ action: "make", type })} />}
      >
        {rows.length === 0 ? (
          <p className="kv-quiet">{t.network.none}</p>
        ) : (
          <Interfaces rows={rows} allowed={allowed} onOpen={setDialog} />
        )}
      </Panel>
      {dialog?.action === "make" && (
        <InterfaceDialog node={node} rows={rows} subject={dialog.type} onClose={close} />
      )}
      {dialog?.action === "edit" && (
        <InterfaceDialog node={node} rows={rows} subject={dialog.row} onClose={close} />
      )}
      {dialog?.action === "remove" && <RemoveDialog node={node} iface={dialog.row.iface} onClose={close} />}
      {dialog?.action === "apply" && <ApplyDialog node={node} onClose={close} />}
    </div>
  );
}

interface PendingChangesProps {
  node: string;
  changes: string | undefined;
  allowed: boolean;
  onApply: () => void;
}

/** Shows the pending changes as a diff, with buttons to apply or revert them. */
function PendingChanges({ node, changes, allowed, onApply }: PendingChangesProps) {
  const t = useText();
  const { attempt, failure, working } = useAttempt();
  if (!changes) return null;
  return (
    <Panel
      title={t.network.pending}
      aside={
        <span className="kv-actions">
          <Button
            size="sm"
            variant="secondary"
            isDisabled={working || !allowed}
            onClick={() => void attempt(() => revertNetwork(node))}
          >
            {t.network.revert}
          </Button>
          <Button size="sm" variant="primary" isDisabled={working || !allowed} onClick={onApply}>
            {t.network.apply}
          </Button>
        </span>
      }
    >
      <p className="kv-quiet">{t.network.pendingText}</p>
      <Failure text={failure} />
      <pre className="kv-diff" tabIndex={0} aria-label={t.network.pending}>
        {diffLines(changes).map(({ text, tone }, number) => (
          <span key={number} data-tone={tone}>
            {text}
          </span>
        ))}
      </pre>
    </Panel>
  );
}

interface InterfacesProps {
  rows: readonly InterfaceRow[];
  allowed: boolean;
  onOpen: (dialog: DialogState) => void;
}

function Interfaces({ rows, allowed, onOpen }: InterfacesProps) {
  const t = useText();
  const { columns, types } = t.network;
  const yesOrNo = (flag: unknown) => (isOn(flag) ? t.options.yes : t.options.no);
  return (
    <SortedTable
      rows={rows}
      look="kv-interfaces"
      columns={[
        [columns.name, ({ iface }) => iface],
        [columns.type, ({ type }) => type],
        [columns.up, ({ active }) => yesOrNo(active)],
        [wide(columns.boot)],
        [wide(columns.made), componentsText],
        [columns.addresses, (row) => addressesOf(row).join(" ")],
        [wide(columns.gateway)],
        [wide(columns.comment), ({ comments }) => comments],
      ]}
    >
      {(shown) =>
        shown.map((row) => (
          <tr key={row.iface}>
            <th scope="row" className="kv-mono">
              {row.iface}
            </th>
            <td>{(types as Record<string, string>)[row.type] ?? row.type}</td>
            <td>{yesOrNo(row.active)}</td>
            <td className="kv-wide">{yesOrNo(row.autostart)}</td>
            <td className="kv-wide">
              {componentsText(row)}
              {isOn(row.bridge_vlan_aware) && <span className="kv-quiet"> {t.network.vlanAware}</span>}
            </td>
            <td>
              {addressesOf(row).map((address) => (
                <div key={address}>{address}</div>
              ))}
            </td>
            <td className="kv-wide">
              {[row.gateway, row.gateway6].filter(Boolean).map((gateway) => (
                <div key={gateway}>{gateway}</div>
              ))}
            </td>
            <td className="kv-wide">{row.comments}</td>
            <td className="kv-acts">{allowed && <InterfaceMenu row={row} onOpen={onOpen} />}</td>
          </tr>
        ))
      }
    </SortedTable>
  );
}

function InterfaceMenu({ row, onOpen }: { row: InterfaceRow; onOpen: (dialog: DialogState) => void }) {
  const t = useText();
  return (
    <span>
      <Act
        name={t.network.edit}
        label={t.options.editOf(row.iface)}
        onClick={() => onOpen({ action: "edit", row })}
      />{" "}
      <Menu look="dots" label={t.network.actionsOf(row.iface)}>
        <DropdownItem onClick={() => onOpen({ action: "edit", row })}>{t.network.edit}</DropdownItem>
        <DropdownItem onClick={() => onOpen({ action: "remove", row })}>{t.network.remove}</DropdownItem>
      </Menu>
    </span>
  );
}

function CreateMenu({ allowed, onCreate }: { allowed: boolean; onCreate: (type: CreatableType) => void }) {
  const t = useText();
  return (
    <Menu label={t.network.create} isDisabled={!allowed}>
      {CREATABLE_TYPES.map((type) => (
        <DropdownItem key={type} onClick={() => onCreate(type)}>
          {t.network.types[type]}
        </DropdownItem>
      ))}
    </Menu>
  );
}

function RemoveDialog({ node, iface, onClose }: { node: string; iface: string; onClose: () => void }) {
  const t = useText();
  const { attempt, ...state } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await removeInterface(node, iface);
      onClose();
    });
  return (
    <Dialog
      title={t.network.removeOf(iface)}
      affects={{ type: "bridge", id: iface, node }}
      attempt={state}
      submit={t.network.remove}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.network.removeText}</p>
    </Dialog>
  );
}

/**
 * The dialog that applies the changes.
 * Until the task ends, it keeps telling the node that this page can still reach it.
 */
function ApplyDialog({ node, onClose }: { node: string; onClose: () => void }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { attempt, failure, working } = useAttempt();
  const [confirmed, setConfirmed] = useState(false);
  const submit = () =>
    attempt(async () => {
      const upid = await applyNetwork(node);
      follow(upid);
      const exitStatus = await confirmNetwork(node, upid).catch(() => undefined);
      if (exitStatus === undefined) throw new Error(t.network.silent);
      if (exitStatus !== "OK" && !exitStatus.startsWith("WARNINGS"))
        throw new Error(t.network.failed(exitStatus));
      setConfirmed(true);
    });
  const done = confirmed || failure !== undefined;
  return (
    <Dialog
      title={t.network.applyOf(node)}
      attempt={{ failure, working }}
      {...(done ? {} : { submit: t.network.apply })}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {confirmed ? (
        <Alert isInline variant="success" title={t.network.kept} />
      ) : (
        <p role="status">{working ? t.network.applying : t.network.applyText}</p>
      )}
    </Dialog>
  );
}
