/** Shows whether the cluster calls its heartbeat's URL, and sets that URL. */

import { useState } from "react";
import { removeHeartbeat, setHeartbeat, useHeartbeat } from "../api/notifications";
import { ErrorHelp, ReadFailure } from "../errors/Failure";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { Field, useAttempt } from "../shell/form";
import { Act, Panel } from "../shell/parts";

type Status = NonNullable<ReturnType<typeof useHeartbeat>["data"]>;

export function Heartbeat({ refused }: { refused: string | undefined }) {
  const { notifications } = useText();
  const t = notifications.heartbeat;
  const { data: status, error } = useHeartbeat();
  const [dialog, setDialog] = useState<"set" | "remove">();
  const close = () => setDialog(undefined);
  const acts = (
    <span className="kv-acts">
      <span>
        <Act name={t.set} refused={refused} onClick={() => setDialog("set")} />
        {status && status.state !== "off" && (
          <Act
            name={notifications.remove}
            label={t.remove}
            refused={refused}
            onClick={() => setDialog("remove")}
          />
        )}
      </span>
    </span>
  );
  return (
    <Panel title={t.title} aside={acts}>
      <p className="kv-quiet">{t.text}</p>
      {error && <ReadFailure error={error} />}
      {status && <State status={status} />}
      {dialog === "set" && <SetDialog onClose={close} />}
      {dialog === "remove" && <RemoveDialog onClose={close} />}
    </Panel>
  );
}

function State({ status }: { status: Status }) {
  const t = useText().notifications.heartbeat;
  const { language } = useLanguage();
  const { state, server = "", error, "last-success": success = 0 } = status;
  if (state === "off") return <p>{t.off}</p>;
  if (state === "ok") return <p>{t.ok(server, dateAndTime(success, language))}</p>;
  const message = t[state](server);
  return (
    <div className="kv-late">
      {message}
      {error !== undefined && <ErrorHelp error={{ message, details: error }} />}
    </div>
  );
}

function SetDialog({ onClose }: { onClose: () => void }) {
  const t = useText().notifications.heartbeat;
  const [url, setUrl] = useState("");
  const { failure, errors, working, attempt } = useAttempt("url");
  const submit = () =>
    attempt(async () => {
      await setHeartbeat(url);
      onClose();
    });
  return (
    <Dialog
      title={t.title}
      attempt={{ failure, working }}
      submit={t.submit}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Field
        id="url"
        label={t.url}
        value={url}
        onChange={setUrl}
        hint={t.hint}
        error={errors.url}
        autoFocus
      />
    </Dialog>
  );
}

function RemoveDialog({ onClose }: { onClose: () => void }) {
  const { notifications } = useText();
  const { failure, working, attempt } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await removeHeartbeat();
      onClose();
    });
  return (
    <Dialog
      title={notifications.heartbeat.remove}
      attempt={{ failure, working }}
      submit={notifications.remove}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{notifications.heartbeat.removeText}</p>
    </Dialog>
  );
}
