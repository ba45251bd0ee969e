/** Lets a spare node sleep on a schedule, or switches it off on purpose. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { sleepNode, useSleepPlan, type SleepPlan, type SleepRemark } from "../api/sleep";
import { ReadFailure } from "../errors/Failure";
import { fill } from "../i18n/fill";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import type { Node } from "../tree/model";

const USUAL_TIME = "03:00";

export function SleepDialog({ node, onClose }: { node: Node; onClose: () => void }) {
  const t = useText();
  const { attempt, errors, ...state } = useAttempt("wake", "wakeonlan");
  const { follow } = useTaskFocus();
  const { data: plan, error } = useSleepPlan(node.name);
  const [wakes, setWakes] = useState(true);
  const [typed, setTyped] = useState<string>();
  const [tests, setTests] = useState<boolean>();
  const [givesVote, setGivesVote] = useState(true);
  const [card, setCard] = useState("");
  const needsCard = wakes && plan !== undefined && !plan.can_wake;
  const wake = typed ?? plan?.wake ?? USUAL_TIME;
  const test = tests ?? plan?.wake === undefined;
  const vote = plan?.obstacles.find(({ code }) => code === "second-vote");
  const obstacles = plan?.obstacles.filter((each) => each !== vote) ?? [];
  const submit = async () => {
    const request = { wake: wakes ? wake : "never", test: wakes && test, secondVote: vote !== undefined };
    follow(await sleepNode(node.name, { ...request, card: needsCard ? card : undefined }));
    onClose();
  };
  return (
    <Dialog
      title={t.power.titles.sleep(node.name)}
      attempt={state}
      submit={wakes ? t.power.names.sleep : t.power.names.shutdown}
      ready={plan !== undefined && obstacles.length === 0 && (vote === undefined || givesVote)}
      onSubmit={() => void attempt(submit)}
      onClose={onClose}
    >
      {error && <ReadFailure error={error} />}
      {obstacles.map((each) => (
        <Alert key={each.code} isInline variant="warning" title={<Remark {...each} />} />
      ))}
      <p>
        {t.power.texts.sleep} {node.local && t.power.local}
      </p>
      <CheckField id="wakes" label={t.sleep.wakes} checked={wakes} onChange={setWakes} />
      {wakes && (
        <>
          <Field
            id="wake"
            label={t.backupJobs.calendar}
            value={wake}
            onChange={setTyped}
            hint={t.sleep.timesHint}
            error={errors.wake}
          />
          {needsCard && (
            <Field
              id="wakeonlan"
              label={t.sleep.card}
              holds="mac"
              value={card}
              onChange={setCard}
              hint={t.sleep.cardHint(node.name)}
              error={errors.wakeonlan}
              isRequired
            />
          )}
          <CheckField
            id="test"
            label={t.sleep.test}
            description={t.sleep.testHint}
            checked={test}
            onChange={setTests}
          />
        </>
      )}
      {vote && (
        <CheckField
          id="second-vote"
          label={t.sleep.secondVote(vote.values.other ?? "")}
          description={t.sleep.secondVoteHint(node.name)}
          checked={givesVote}
          onChange={setGivesVote}
        />
      )}
      {plan && <Notes notes={plan.notes} />}
    </Dialog>
  );
}

export function Notes({ notes }: Pick<SleepPlan, "notes">) {
  const t = useText();
  if (notes.length === 0) return null;
  return (
    <Alert isInline variant="info" title={t.sleep.notes}>
      {notes.map((each) => (
        <p key={each.code}>
          <Remark {...each} />
        </p>
      ))}
    </Alert>
  );
}

/** An unknown code or a missing value keeps the server's sentence. */
function Remark({ code, message, values }: SleepRemark) {
  const sentences: Readonly<Partial<Record<string, string>>> = useText().sleep.remarks;
  const sentence = sentences[code];
  return <>{(sentence && fill(sentence, values)) ?? message}</>;
}
