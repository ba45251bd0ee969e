/** Users and rights → Pools: the pools with their guests. The table of guests puts guests into a pool. */

import { useState } from "react";
import { addPool, changePool, removePool, usePools, type Pool } from "../api/pools";
import { useRights } from "../api/rights";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { Field, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { labelsOf, type Cluster } from "../tree/model";

type DialogState = { action: "add"; pool?: undefined } | { action: "edit" | "remove"; pool: Pool };

export function PoolsTab({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const may = useRights();
  const pools = usePools();
  const [dialog, setDialog] = useState<DialogState>();
  const close = () => setDialog(undefined);
  if (!pools.data) return <Loading error={pools.error} />;
  const refusal = (path: string) => {
    if (!cluster.quorate) return t.quorum.actionRefused;
    return may(path, "Pool.Allocate") ? undefined : t.rights.lacks("Pool.Allocate");
  };
  const membersOf = ({ poolid }: Pool) => cluster.guests.filter(({ resource }) => resource.pool === poolid);
  return (
    <Panel
      title={t.tab.pools}
      aside={<Act name={t.ha.add} refused={refusal("/pool")} onClick={() => setDialog({ action: "add" })} />}
    >
      <p className="kv-quiet">{t.pools.text}</p>
      {pools.data.length > 0 && (
        <SortedTable
          rows={pools.data}
          columns={[
            [t.column.name, ({ poolid }) => poolid],
            [t.guests, (pool) => membersOf(pool).length],
            [wide(t.ha.comment), ({ comment }) => comment],
          ]}
        >
          {(shown) =>
            shown.map((pool) => {
              const [members, refused] = [membersOf(pool), refusal(`/pool/${pool.poolid}`)];
              return (
                <tr key={pool.poolid}>
                  <th scope="row">
                    {pool.poolid}
                    <Trouble of={pool} />
                  </th>
                  <td>{labelsOf(members) || <span className="kv-quiet">{t.ha.outlook.nobody}</span>}</td>
                  <td className="kv-wide">{pool.comment}</td>
                  <td className="kv-acts">
                    <span>
                      <Act
                        name={t.ha.edit}
                        label={t.storageEntries.editOf(pool.poolid)}
                        refused={refused}
                        onClick={() => setDialog({ action: "edit", pool })}
                      />
                      <Act
                        name={t.account.remove}
                        label={t.account.removeThing(pool.poolid)}
                        refused={refused ?? (members.length > 0 ? t.pools.notEmpty : undefined)}
                        onClick={() => setDialog({ action: "remove", pool })}
                      />
                    </span>
                  </td>
                </tr>
              );
            })
          }
        </SortedTable>
      )}
      {dialog?.action === "remove" ? (
        <RemoveDialog pool={dialog.pool} onClose={close} />
      ) : (
        dialog && <PoolDialog pool={dialog.pool} onClose={close} />
      )}
    </Panel>
  );
}

/** Adds a pool, or changes the comment of `pool`. */
function PoolDialog({ pool, onClose }: { pool: Pool | undefined; onClose: () => void }) {
  const t = useText();
  const [name, setName] = useState(pool?.poolid ?? "");
  const [comment, setComment] = useState(pool?.comment ?? "");
  const { errors, attempt, ...state } = useAttempt("poolid", "comment");
  const submit = () => (pool ? changePool(name, { comment }) : addPool(name, comment)).then(onClose);
  return (
    <Dialog
      title={pool ? t.storageEntries.editOf(name) : t.pools.add}
      attempt={state}
      submit={pool ? t.ha.save : t.ha.add}
      ready={name !== ""}
      onSubmit={() => void attempt(submit)}
      onClose={onClose}
    >
      <Field
        id="poolid"
        label={t.column.name}
        value={name}
        onChange={setName}
        isDisabled={pool !== undefined}
        error={errors.poolid}
      />
      <Field id="comment" label={t.ha.comment} value={comment} onChange={setComment} error={errors.comment} />
    </Dialog>
  );
}

function RemoveDialog({ pool, onClose }: { pool: Pool; onClose: () => void }) {
  const t = useText();
  const { attempt, ...state } = useAttempt();
  return (
    <Dialog
      title={t.pools.removeAsk(pool.poolid)}
      affects={{ type: "pool", id: pool.poolid }}
      attempt={state}
      submit={t.account.remove}
      danger
      onSubmit={() => void attempt(() => removePool(pool.poolid).then(onClose))}
      onClose={onClose}
    >
      <p>{t.pools.removeText}</p>
    </Dialog>
  );
}
