/** Opens the dialog of the operation that an entry's source has for an action. */

import { useState } from "react";
import { deleteVolume } from "../api/storage";
import type { Entry } from "../api/timeline";
import { RestoreDialog } from "../backup/RestoreDialog";
import { FilesDialog } from "../files/FilesDialog";
import { CloneDialog } from "../guest/MoreDialogs";
import { useLanguage } from "../i18n/text";
import { useTimelineText } from "../i18n/timeline";
import { dateAndTime } from "../i18n/units";
import * as copies from "../replication/CopyDialogs";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { useAttempt } from "../shell/form";
import { DeleteDialog, DescribeDialog } from "../snapshots/SnapshotDialogs";
import { useTaskFocus } from "../tasks/focus";
import { isOffline, type Cluster, type Guest } from "../tree/model";
import { GoBackDialog } from "./GoBackDialog";
import { placesText, type Action } from "./model";

export interface Choice {
  action: Action | "describe";
  entry: Entry;
}

interface Props extends Choice {
  vmid: number;
  guest?: Guest | undefined;
  cluster: Cluster;
  onClose: () => void;
}

export function EntryDialog(props: Props) {
  const { action, entry, vmid, guest, cluster, onClose } = props;
  const { snapshot, copy, time } = entry;
  const { node = "", volid = "" } = entry.places[0] ?? {};
  if (action === "go-back") {
    const isLost = guest !== undefined && isOffline(cluster, guest.node);
    const wishes = isLost ? ({ state: entry.id, start: 1 } as const) : { state: entry.id };
    return <GoBackDialog {...{ vmid, guest, wishes, onClose }} />;
  }
  if (action === "files") {
    const state = snapshot ? { snapshot } : { copy: copy?.copy ?? "" };
    const source = volid ? { volume: volid } : { vmid: String(vmid), ...state };
    return <FilesDialog {...{ node, source, time, onClose }} />;
  }
  if (snapshot && guest) {
    if (action === "clone") return <CloneDialog guest={guest} from={snapshot} onClose={onClose} />;
    const Chosen = { describe: DescribeDialog, delete: DeleteDialog }[action];
    return <Chosen {...{ guest, entry, onClose }} />;
  }
  if (copy) {
    const Chosen = action === "clone" ? copies.CloneDialog : copies.DeleteDialog;
    return <Chosen {...props} copy={copy} />;
  }
  if (action === "delete") return <DeleteBackup {...props} />;
  const row = { node, volid, vmid, ctime: time, earlier: entry.earlier ?? 0 };
  return <RestoreDialog row={row} guests={cluster.guests} asClone onClose={onClose} />;
}

/** A backup with twins is deleted only in the places that the user ticks. */
function DeleteBackup({ entry, onClose }: Props) {
  const { t, language } = useLanguage();
  const l = useTimelineText();
  const { follow } = useTaskFocus();
  const { failure, working, attempt } = useAttempt();
  const [places] = useState(entry.places);
  const [chosen, setChosen] = useState(places.length === 1 ? places : []);
  const submit = () =>
    attempt(async () => {
      for (const { node, storage = "", volid = "" } of chosen)
        follow(await deleteVolume(node, storage, volid));
      onClose();
    });
  return (
    <Dialog
      title={t.backup.deleteOf(dateAndTime(entry.time, language))}
      attempt={{ failure, working }}
      submit={t.backup.delete}
      danger
      ready={chosen.length > 0}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.backup.deleteText}</p>
      {(places.length > 1 ? places.filter((place) => !place.protected) : []).map((place, index) => (
        <CheckField
          key={index}
          id={`place-${index}`}
          label={l.deleteOn(placesText([place], t, language))}
          checked={chosen.includes(place)}
          onChange={(on) => setChosen(on ? [...chosen, place] : chosen.filter((each) => each !== place))}
        />
      ))}
    </Dialog>
  );
}
