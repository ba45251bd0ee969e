/** The dialog that backs a guest up now. */

import { useState } from "react";
import { backUp, useBackupDefaults, useBackupPlan } from "../api/backup";
import { ReadFailure } from "../errors/Failure";
import { MountGaps, useMountGaps } from "../guest/MountGaps";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { labelOf, type Guest } from "../tree/model";
import { Barred } from "./Barred";
import { copyTexts } from "./jobForm";

export function BackupDialog({ guest, onClose }: { guest: Guest; onClose: () => void }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [chosen, setStorage] = useState<string>();
  const { data: plan, error, isPlaceholderData } = useBackupPlan([guest.vmid], chosen);
  const storage = (isPlaceholderData ? chosen : plan?.storage) ?? "";
  const places = plan?.runs[0]?.copies ?? {};
  const copies = copyTexts(t.backupJobs, places);
  const [isCopied, setCopied] = useState(true);
  const gaps = useMountGaps(guest);
  const [mode, setMode] = useState<string>();
  const defaults = useBackupDefaults(guest.node, storage);
  const [notes, setNotes] = useState("");
  const [isProtected, setProtected] = useState(false);
  const { errors, attempt, ...state } = useAttempt("storage", "mode", "notes-template", "protected");
  const submit = () =>
    attempt(async () => {
      const template = notes === "" ? undefined : notes.replaceAll("\\", "\\\\");
      follow(
        await backUp(guest.node, guest.vmid, {
          storage,
          ...(isCopied ? places : {}),
          mode,
          "notes-template": template,
          protected: isProtected ? 1 : undefined,
        }),
      );
      onClose();
    });
  return (
    <Dialog
      title={t.backup.makeOf(labelOf(guest))}
      attempt={state}
      submit={t.backup.make}
      ready={storage !== "" && !isPlaceholderData}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {error && <ReadFailure error={error} />}
      {plan?.storages.length === 0 && <p>{t.backup.noStorage}</p>}
      <SelectField
        id="storage"
        label={t.backup.storage}
        value={storage}
        options={plain(plan?.storages ?? [])}
        onChange={setStorage}
        error={errors.storage}
      />
      {copies.length > 0 && (
        <CheckField
          id="copies"
          label={t.backup.copies}
          description={copies.join("; ")}
          checked={isCopied}
          onChange={setCopied}
        />
      )}
      <Barred runs={plan?.runs ?? []} />
      <SelectField
        id="mode"
        label={t.backup.mode}
        value={mode ?? defaults.mode}
        options={(["snapshot", "stop"] as const).map((value) => ({ value, label: t.backup.modes[value] }))}
        onChange={setMode}
        error={errors.mode}
      />
      <Field
        id="notes-template"
        label={t.backup.notes}
        value={notes}
        onChange={setNotes}
        error={errors["notes-template"]}
      />
      <CheckField id="protected" label={t.backup.protected} checked={isProtected} onChange={setProtected} />
      <MountGaps gaps={gaps} />
    </Dialog>
  );
}
