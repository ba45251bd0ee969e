/** The banner's last part: the guests that run again, what they have lost, and the button for what is left. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import type { Rescue } from "../api/ha";
import { addJobLike } from "../api/replication";
import { useRights } from "../api/rights";
import type { Dictionary } from "../i18n/en";
import { useLanguage, type Language } from "../i18n/text";
import { atMost } from "../i18n/units";
import { Failure, useAttempt } from "../shell/form";
import { Act } from "../shell/parts";
import { labelOf, type Guest } from "../tree/model";

const FIRST_COUNT = 5;

export function Rescued({ rescued }: { rescued: readonly (Rescue & { guest: Guest })[] }) {
  const { t, language } = useLanguage();
  const may = useRights();
  const { attempt, failure, working } = useAttempt();
  const [showsAll, setShowsAll] = useState(false);
  const shown = showsAll ? rescued : rescued.slice(0, FIRST_COUNT);
  const spares = rescued.flatMap(({ vmid, spare }) =>
    spare && may(`/vms/${vmid}`, "VM.Replicate") ? [spare] : [],
  );
  const targets = [...new Set(spares.map(({ target }) => target))].sort().join(", ");
  const replicate = async () => {
    for (const spare of spares) await addJobLike(spare);
  };
  return (
    <>
      {shown.map((rescue) => (
        <p key={rescue.vmid}>
          <strong>{labelOf(rescue.guest)}</strong> {rescueText(rescue, rescue.guest, t, language)}
        </p>
      ))}
      {shown.length < rescued.length && (
        <Button variant="link" isInline onClick={() => setShowsAll(true)}>
          {t.problems.showAll(rescued.length)}
        </Button>
      )}
      {spares.length > 0 && (
        <Act
          primary
          name={t.outage.rescued.replicate(targets, spares.length)}
          refused={working ? t.loading : undefined}
          onClick={() => void attempt(replicate)}
        />
      )}
      <Failure text={failure} />
    </>
  );
}

/** Returns the sentences that follow a guest's name. A guest on shared storage loses nothing, and needs no replica. */
function rescueText(rescue: Rescue, guest: Guest, t: Dictionary, language: Language): string {
  const { rescued: words } = t.outage;
  const { lost, replica, filling, percent, awaits } = rescue;
  const place = (guest.state === "running" ? words.runs : words.moved)(guest.node);
  const loss = lost ? words.lost(atMost(lost, language)) : words.lostNothing;
  const left = () => {
    if (replica) return words.replica(replica);
    if (filling) return percent === undefined ? words.filling(filling) : words.catchingUp(filling, percent);
    return awaits ? words.awaits(awaits) : words.noReplica;
  };
  return [place, loss, ...(lost === undefined ? [] : [left()])].join(" ");
}
