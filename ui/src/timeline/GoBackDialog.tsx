/** The one dialog that takes a guest back to an earlier state. It shows the server's plan, and accepts it. */

import { useState, type ReactNode } from "react";
import { Alert } from "@patternfly/react-core";
import { goBack, usePlan, type Effect, type Wishes } from "../api/timeline";
import { useSentence } from "../errors/sentences";
import { StorageField } from "../hardware/drives";
import { useGoBackText } from "../i18n/goBack";
import { useLanguage } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { useTaskFocus } from "../tasks/focus";
import { labelOf, type Guest } from "../tree/model";
import "./timeline.css";

interface Props {
  vmid: number;
  /** Undefined for a guest that no longer exists. */
  guest: Guest | undefined;
  /** The state, and what the caller already knows that the user wants. */
  wishes: Wishes;
  /** A field that chooses the state. */
  children?: ReactNode;
  /** Further buttons. */
  more?: ReactNode;
  onClose: () => void;
}

export function GoBackDialog({ vmid, guest, wishes, children, more, onClose }: Props) {
  const { t, language } = useLanguage();
  const g = useGoBackText();
  const { follow } = useTaskFocus();
  const { errors, attempt, ...state } = useAttempt("storage");
  const [chosen, setChosen] = useState<Omit<Wishes, "state">>({});
  const [confirmed, setConfirmed] = useState("");
  const wanted = { ...wishes, ...chosen };
  const { data: plan, error, isFetching, refetch } = usePlan(vmid, wanted);
  const refusal = useSentence(plan?.refusal_cause) ?? plan?.refusal;
  const suspects = plan?.confirm_off.join(", ") ?? "";
  const submit = async (digest: string) => {
    const isDone = await attempt(async () => follow(await goBack(vmid, wanted, digest, suspects !== "")));
    if (isDone) onClose();
    else void refetch(); // The plan may have changed.
  };
  const choose = (change: typeof chosen) => setChosen({ ...chosen, ...change });
  const sentence = ({ code, names }: Effect) =>
    g.sentences[code](new Intl.ListFormat(language).format(names));
  const name = guest ? labelOf(guest) : String(vmid);
  return (
    <Dialog
      title={g.title(name)}
      attempt={state}
      submit={plan?.way === "switch" && plan.start ? g.startOn(plan.node) : g.submit}
      danger={plan !== undefined && plan.loses.length + plan.confirm_off.length > 0}
      ready={
        plan !== undefined && !error && !refusal && !isFetching && (suspects === "" || confirmed === suspects)
      }
      onSubmit={() => void submit(plan?.digest ?? "")}
      onClose={onClose}
      more={more}
    >
      {children}
      {(!plan || error) && <Loading error={error} />}
      {plan && !error && (
        <>
          {refusal && <Alert isInline variant="warning" title={refusal} />}
          {plan.loses.map((each) => (
            <Alert key={each.code} isInline variant="warning" title={sentence(each)} />
          ))}
          <ul className="kv-plan">
            {plan.time > 0 && <li>{g.to(dateAndTime(plan.time, language))}</li>}
            {plan.effects.map((each) => (
              <li key={each.code}>{sentence(each)}</li>
            ))}
          </ul>
        </>
      )}
      {plan?.way === "backup" && (
        <StorageField
          node={plan.node}
          content={plan.type === "lxc" ? "rootdir" : "images"}
          value={wanted.storage ?? ""}
          emptyLabel={t.backup.sameStorage}
          onChange={(storage) => choose({ storage: storage || undefined })}
          error={errors.storage}
        />
      )}
      {plan?.keep !== undefined && (
        <CheckField
          id="keep"
          label={g.keep}
          checked={wanted.keep !== 0}
          onChange={(on) => choose({ keep: on ? undefined : 0 })}
        />
      )}
      {plan?.start !== undefined && (
        <CheckField
          id="start"
          label={g.start}
          checked={Boolean(wanted.start ?? plan.start)}
          onChange={(on) => choose({ start: on ? 1 : 0 })}
        />
      )}
      {plan && suspects !== "" && (
        <CheckField
          id="source-is-off"
          label={g.isOff(suspects, plan.confirm_off.length)}
          description={g.isOffText}
          checked={confirmed === suspects}
          onChange={(on) => setConfirmed(on ? suspects : "")}
        />
      )}
    </Dialog>
  );
}
