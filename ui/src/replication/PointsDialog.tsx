/**
 * Lists a replication job's restore points.
 * The user can roll the guest back to a point, or test a point in a new VM.
 */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import { nextId } from "../api/guest";
import { clonePoint, rollBackTo, usePoints, type PointRow, type ReplicationRow } from "../api/replication";
import type { Refusal } from "../guest/refusal";
import { useLanguage, useText } from "../i18n/text";
import { bytes, duration, moment } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { Field, useAttempt } from "../shell/form";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { useTaskFocus } from "../tasks/focus";
import type { Guest } from "../tree/model";

interface Props {
  guest: Guest;
  job: ReplicationRow;
  refusal: Refusal;
  onClose: () => void;
}

type DialogState =
  { action: "rollback"; row: PointRow } | { action: "test"; row: PointRow; freeVmid: string };

export function PointsDialog({ guest, job, refusal, onClose }: Props) {
  const { t, language } = useLanguage();
  const points = usePoints(job.id);
  const [dialog, setDialog] = useState<DialogState>();
  const { failure, attempt } = useAttempt();
  const now = new Date(points.dataUpdatedAt);
  if (dialog?.action === "rollback")
    return <RollbackDialog guest={guest} job={job} row={dialog.row} onClose={onClose} />;
  if (dialog?.action === "test")
    return <TestDialog job={job} row={dialog.row} freeVmid={dialog.freeVmid} onClose={onClose} />;
  return (
    <Dialog
      title={t.replication.pointsOf(job.target)}
      attempt={{ failure: failure ?? points.error?.message, working: false }}
      large
      onClose={onClose}
    >
      {points.data?.length === 0 && <p className="kv-quiet">{t.replication.never}</p>}
      {points.data !== undefined && points.data.length > 0 && (
        <SortedTable
          rows={points.data}
          columns={[
            [t.replication.made, ({ time }) => time],
            [t.replication.age],
            [wide(t.replication.space), ({ size }) => size],
          ]}
        >
          {(shown) =>
            shown.map((row) => {
              const created = moment(row.time, language, now);
              return (
                <tr key={row.point}>
                  <th scope="row">{created}</th>
                  <td>{duration(now.getTime() / 1000 - row.time)}</td>
                  <td className="kv-wide">{bytes(row.size, language)}</td>
                  <td className="kv-acts">
                    <span>
                      <Button
                        variant="link"
                        isInline
                        isDisabled={refusal("VM.Snapshot", "VM.Snapshot.Rollback") !== undefined}
                        aria-label={t.replication.rollbackOf(created)}
                        onClick={() => setDialog({ action: "rollback", row })}
                      >
                        {t.replication.rollback}
                      </Button>
                      <Button
                        variant="link"
                        isInline
                        isDisabled={refusal("VM.Clone") !== undefined}
                        aria-label={t.replication.testOf(created)}
                        onClick={() =>
                          void attempt(async () =>
                            setDialog({ action: "test", row, freeVmid: await nextId() }),
                          )
                        }
                      >
                        {t.replication.test}
                      </Button>
                    </span>
                  </td>
                </tr>
              );
            })
          }
        </SortedTable>
      )}
    </Dialog>
  );
}

function RollbackDialog({
  guest,
  job,
  row,
  onClose,
}: {
  guest: Guest;
  job: ReplicationRow;
  row: PointRow;
  onClose: () => void;
}) {
  const { t, language } = useLanguage();
  const { follow } = useTaskFocus();
  const { failure, working, attempt } = useAttempt();
  const submit = () =>
    attempt(async () => {
      follow(await rollBackTo(guest.node, job.id, row.point));
      onClose();
    });
  return (
    <Dialog
      title={t.replication.rollbackOf(moment(row.time, language, new Date()))}
      attempt={{ failure, working }}
      submit={t.replication.rollback}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.replication.rollbackText}</p>
    </Dialog>
  );
}

function TestDialog({
  job,
  row,
  freeVmid,
  onClose,
}: {
  job: ReplicationRow;
  row: PointRow;
  freeVmid: string;
  onClose: () => void;
}) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [vmid, setVmid] = useState(freeVmid);
  const { errors, attempt, ...state } = useAttempt("newid");
  const submit = () =>
    attempt(async () => {
      follow(await clonePoint(job.target, job.id, row.point, vmid));
      onClose();
    });
  return (
    <Dialog
      title={t.replication.testIn(job.target)}
      attempt={state}
      submit={t.replication.test}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Field id="newid" label={t.backup.vmid} value={vmid} onChange={setVmid} error={errors.newid} />
      <p>{t.replication.testText}</p>
    </Dialog>
  );
}
