/** A guest's tab "Timeline": its earlier states, and the buttons that add one. */

import { useState } from "react";
import { takesBackups } from "../api/backup";
import { useStorages } from "../api/guest";
import { useRights } from "../api/rights";
import { BackupDialog } from "../backup/BackupDialog";
import type { Refusal } from "../guest/refusal";
import { useText } from "../i18n/text";
import { Act, Panel } from "../shell/parts";
import { TakeDialog } from "../snapshots/SnapshotDialogs";
import type { Cluster, Guest } from "../tree/model";
import { Timeline } from "./Timeline";

interface Props {
  guest: Guest;
  cluster: Cluster;
  refusal: Refusal;
}

export default function TimelineTab({ guest, cluster, refusal }: Props) {
  const t = useText();
  const [dialog, setDialog] = useState<"snapshot" | "backup">();
  const visible = useStorages(guest.node).data;
  const storages = takesBackups(visible ?? []);
  const hidden =
    !useRights()("/storage", "Datastore.Audit") && visible !== undefined && storages.length === 0;
  const close = () => setDialog(undefined);
  return (
    <Panel
      title={t.tab.timeline}
      aside={
        <span className="kv-timeline-adds">
          {guest.state !== "template" && (
            <Act
              name={t.snapshots.take}
              refused={refusal("VM.Snapshot")}
              onClick={() => setDialog("snapshot")}
            />
          )}
          <Act
            name={t.backup.make}
            refused={refusal("VM.Backup") ?? (hidden ? t.backup.hidden : undefined)}
            onClick={() => setDialog("backup")}
          />
        </span>
      }
    >
      <Timeline
        vmid={guest.vmid}
        guest={guest}
        cluster={cluster}
        caveat={hidden ? t.backup.hidden : undefined}
      />
      {dialog === "snapshot" && <TakeDialog guest={guest} onClose={close} />}
      {dialog === "backup" && <BackupDialog guest={guest} onClose={close} />}
    </Panel>
  );
}
