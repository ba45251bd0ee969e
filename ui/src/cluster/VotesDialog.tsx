/** The dialog that changes a node's votes. It previews the effect on quorum. */

import { useDeferredValue, useState } from "react";
import { Alert } from "@patternfly/react-core";
import { setVotes, useForecast } from "../api/cluster";
import type { VotesForecast } from "../api/types";
import { explainQuorum, lossesText, readQuorum, type Quorum } from "../datacenter/quorum";
import { useText } from "../i18n/text";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { Dialog } from "../shell/Dialog";
import type { Member } from "./members";

const MAX_VOTES = 255;

export function VotesDialog({
  member,
  quorum,
  onClose,
}: {
  member: Member;
  quorum: Quorum;
  onClose: () => void;
}) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [text, setText] = useState(String(member.votes));
  const votes = text === "" || Number(text) > MAX_VOTES ? undefined : Number(text);
  const changed = votes !== undefined && votes !== member.votes;
  const forecast = useForecast(member.name, useDeferredValue(changed ? votes : undefined));
  const preview = changed ? forecast.data : undefined;
  const { errors, attempt, ...state } = useAttempt("votes");
  const submit = () =>
    attempt(async () => {
      follow(await setVotes(member.name, votes ?? member.votes));
      onClose();
    });
  return (
    <Dialog
      title={t.votes.title(member.name)}
      attempt={{ ...state, failure: state.failure ?? (changed ? forecast.error?.message : undefined) }}
      submit={t.votes.submit}
      ready={preview !== undefined && preview.refusals.length === 0}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Field
        id="votes"
        label={t.votes.field}
        value={text}
        holds="whole"
        onChange={(value) => setText(value.replace(/\D/g, "").slice(0, 3))}
        hint={t.votes.hint}
        error={errors.votes}
      />
      <QuorumSummary title={t.votes.present} quorum={quorum} />
      {preview && votes !== undefined && (
        <QuorumSummary title={t.votes.then} quorum={quorumAfter(quorum, member.name, votes, preview)} />
      )}
      {preview && preview.refusals.length > 0 && (
        <Alert isInline variant="danger" title={t.votes.refused}>
          {preview.refusals.join(" ")}
        </Alert>
      )}
    </Dialog>
  );
}

/** Describes a quorum: the total and needed votes, and which nodes may fail. */
function QuorumSummary({ title, quorum }: { title: string; quorum: Quorum }) {
  const t = useText();
  const lossText = lossesText(quorum, t);
  return (
    <section className="kv-outlook" aria-label={title}>
      <h3>{title}</h3>
      <p>{t.votes.counted(quorum.expected, quorum.needed)}</p>
      {explainQuorum(quorum, t).map((sentence) => (
        <p key={sentence} className="kv-quiet">
          {sentence}
        </p>
      ))}
      {lossText && <p className="kv-quiet">{lossText}</p>}
    </section>
  );
}

function quorumAfter(quorum: Quorum, node: string, votes: number, preview: VotesForecast): Quorum {
  const voters = quorum.voters.filter(({ name }) => name !== "Qdevice");
  const status = voters.map(({ name, online }, index) => ({
    type: "node" as const,
    id: `node/${name}`,
    name,
    nodeid: index + 1,
    online: online ? (1 as const) : (0 as const),
  }));
  const configured = voters.map((voter) => ({
    node: voter.name,
    quorum_votes: voter.name === node ? votes : voter.votes,
  }));
  const cluster = { type: "cluster" as const, id: "cluster", name: "", version: 0, nodes: 0 };
  return readQuorum([{ ...cluster, quorate: preview.quorate ? 1 : 0 }, ...status], configured, preview);
}
