/** Settings → Mappings: one name for a PCI device, a USB device or a directory of each node. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { MAPPING_KINDS, removeMapping, useMappings, type Mapping, type MappingKind } from "../api/mappings";
import { useRights } from "../api/rights";
import { useDeviceText } from "../i18n/devices";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import type { Cluster } from "../tree/model";
import { MappingDialog } from "./MappingDialog";
import { describeEntry, readEntry } from "./model";

type DialogState = { action: "add"; mapping?: undefined } | { action: "edit" | "remove"; mapping: Mapping };

export function MappingsTab({ cluster }: { cluster: Cluster }) {
  return (
    <div className="kv-stack">
      {MAPPING_KINDS.map((kind) => (
        <MappingsPanel key={kind} cluster={cluster} kind={kind} />
      ))}
    </div>
  );
}

function MappingsPanel({ cluster, kind }: { cluster: Cluster; kind: MappingKind }) {
  const [t, d, may] = [useText(), useDeviceText(), useRights()];
  const { data, error } = useMappings(kind);
  const [dialog, setDialog] = useState<DialogState>();
  const close = () => setDialog(undefined);
  if (!data) return <Loading error={error} />;
  const refusal = (below = "") => {
    if (!cluster.quorate) return t.quorum.actionRefused;
    return may(`/mapping/${kind}${below}`, "Mapping.Modify") ? undefined : t.rights.lacks("Mapping.Modify");
  };
  return (
    <Panel
      title={d.titles[kind]}
      aside={
        <Act
          name={t.ha.add}
          label={d.add[kind]}
          refused={refusal()}
          onClick={() => setDialog({ action: "add" })}
        />
      }
    >
      <p className="kv-quiet">{d.texts[kind]}</p>
      {data.length > 0 && (
        <SortedTable
          rows={data}
          columns={[
            [t.column.name, ({ id }) => id],
            [t.nodes, ({ map }) => map.length],
            [wide(t.ha.comment), ({ description }) => description],
          ]}
        >
          {(shown) =>
            shown.map((mapping) => (
              <tr key={mapping.id}>
                <th scope="row">
                  {mapping.id}
                  <Trouble of={mapping} />
                </th>
                <td>
                  <Entries mapping={mapping} />
                </td>
                <td className="kv-wide">{mapping.description}</td>
                <td className="kv-acts">
                  <span>
                    <Act
                      name={t.ha.edit}
                      label={t.storageEntries.editOf(mapping.id)}
                      refused={refusal(`/${mapping.id}`)}
                      onClick={() => setDialog({ action: "edit", mapping })}
                    />
                    <Act
                      name={t.account.remove}
                      label={t.account.removeThing(mapping.id)}
                      refused={refusal()}
                      onClick={() => setDialog({ action: "remove", mapping })}
                    />
                  </span>
                </td>
              </tr>
            ))
          }
        </SortedTable>
      )}
      {dialog?.action === "remove" ? (
        <RemoveDialog kind={kind} id={dialog.mapping.id} onClose={close} />
      ) : (
        dialog && <MappingDialog cluster={cluster} kind={kind} mapping={dialog.mapping} onClose={close} />
      )}
    </Panel>
  );
}

/** Each node's devices, with the VMs that have them and with what keeps them from working. */
function Entries({ mapping }: { mapping: Mapping }) {
  const d = useDeviceText();
  const entries = mapping.map.map(readEntry);
  return Object.entries(mapping["kvorum-nodes"] ?? {}).map(([node, { checks, users }]) => (
    <div key={node}>
      {node}:{" "}
      {entries
        .filter((entry) => entry.node === node)
        .map(describeEntry)
        .join(", ")}{" "}
      {users.length > 0 && <span className="kv-quiet">{d.usedBy(users.join(", "))}</span>}
      {checks.map(({ severity, message }) => (
        <Alert
          key={message}
          isInline
          isPlain
          component="div"
          variant={severity === "error" ? "danger" : "warning"}
          title={message}
        />
      ))}
    </div>
  ));
}

function RemoveDialog({ kind, id, onClose }: { kind: MappingKind; id: string; onClose: () => void }) {
  const [t, d] = [useText(), useDeviceText()];
  const { attempt, ...state } = useAttempt();
  return (
    <Dialog
      title={d.removeAsk(id)}
      affects={{ type: "mapping", id: `${kind}/${id}` }}
      attempt={state}
      submit={t.account.remove}
      danger
      onSubmit={() => void attempt(() => removeMapping(kind, id).then(onClose))}
      onClose={onClose}
    >
      <p>{d.removeText}</p>
    </Dialog>
  );
}
