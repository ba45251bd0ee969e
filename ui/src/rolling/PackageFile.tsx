/** Uploads a package file of Kvorum for all nodes, and removes it again. */

import { useRef } from "react";
import { forgetPackage, uploadPackage, type Plan } from "../api/rolling";
import { Failure } from "../errors/Failure";
import { useRollingText } from "../i18n/rolling";
import { useAttempt } from "../shell/form";
import { Act } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";

interface Props {
  present: Plan["package"];
  refused: string | undefined;
  onRemoved: () => unknown;
}

export function PackageFile({ present, refused, onRemoved }: Props) {
  const r = useRollingText();
  const { follow } = useTaskFocus();
  const { attempt, failure, working } = useAttempt();
  const input = useRef<HTMLInputElement>(null);
  const whyNot = refused ?? (working ? r.file.sending : undefined);
  return (
    <>
      <p className="kv-quiet">{r.file.intro}</p>
      {working && <p role="status">{r.file.sending}</p>}
      <Failure text={failure} />
      <div className="kv-actions">
        <Act name={r.file.upload} refused={whyNot} onClick={() => input.current?.click()} />
        {present && (
          <Act
            name={r.file.remove}
            refused={whyNot}
            onClick={() => void attempt(() => forgetPackage().then(() => void onRemoved()))}
          />
        )}
      </div>
      <input
        ref={input}
        type="file"
        accept=".deb"
        hidden
        onChange={({ target }) => {
          const file = target.files?.[0];
          if (file) void attempt(() => uploadPackage(file).then(follow));
          target.value = "";
        }}
      />
    </>
  );
}
