/** The banner's last part: the guests that run again, what they have lost, and the button for what is left. */

import type { Rescue } from "../api/ha";
import { addJobLike } from "../api/replication";
import { useRights } from "../api/rights";
import type { Dictionary } from "../i18n/en";
import { useLanguage, type Language } from "../i18n/text";
import { atMost } from "../i18n/units";
import { RemedyButton } from "../problems/RemedyButton";
import { Failure, useAttempt } from "../shell/form";
import { Act } from "../shell/parts";
import { labelOf, labelsOf, type Cluster, type Guest } from "../tree/model";

type Told = Rescue & { guest: Guest };

/** How many guests of one line, or of one node, get a button. The others have it in their views. */
export const MAX_BUTTONS = 5;

export const hasFailed = ({ resource, state }: Guest): boolean =>
  resource.hastate === "error" && state !== "running";

/** Guests with the same fate share a line. */
export function Rescued({ rescued, cluster }: { rescued: readonly Told[]; cluster: Cluster }) {
  const { t, language } = useLanguage();
  const may = useRights();
  const { attempt, failure, working } = useAttempt();
  const failed = rescued.map(({ guest }) => guest).filter(hasFailed);
  const byFate = new Map<string, [Told, ...Told[]]>();
  for (const rescue of rescued.filter(({ guest }) => !hasFailed(guest))) {
    const { guest, lost } = rescue;
    const fate = [guest.node, guest.state === "running", !lost, replicaText(rescue, t)].join();
    const others = byFate.get(fate);
    if (others) others.push(rescue);
    else byFate.set(fate, [rescue]);
  }
  const spares = rescued.flatMap(({ vmid, spare }) =>
    spare && may(`/vms/${vmid}`, "VM.Replicate") ? [spare] : [],
  );
  const targets = [...new Set(spares.map(({ target }) => target))].sort().join(", ");
  const replicate = async () => {
    for (const spare of spares) await addJobLike(spare);
  };
  return (
    <>
      {failed.length > 0 && (
        <div className="kv-inline">
          <p className="kv-bad">
            <strong>{labelsOf(failed)}</strong> {t.outage.rescued.failed(failed.length)}
          </p>
          <RemedyButton
            remedy={{ kind: "tryAgain", vmids: failed.map(({ vmid }) => vmid) }}
            cluster={cluster}
          />
        </div>
      )}
      {[...byFate].map(([fate, alike]) => (
        <div key={fate} className="kv-inline">
          <p>
            <strong>{labelsOf(alike.map(({ guest }) => guest))}</strong> {rescueText(alike, t, language)}
          </p>
          <StartStopped guests={alike.map(({ guest }) => guest)} cluster={cluster} />
        </div>
      ))}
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

/** A rescue starts only the guests that start at boot. Each of the first few others gets a button. */
function StartStopped({ guests, cluster }: { guests: readonly Guest[]; cluster: Cluster }) {
  const stopped = guests.filter(({ state }) => state === "stopped").slice(0, MAX_BUTTONS);
  return stopped.map((guest) => (
    <RemedyButton
      key={guest.vmid}
      remedy={{ kind: "guest", vmid: guest.vmid, action: "start" }}
      cluster={cluster}
      subject={guests.length > 1 ? labelOf(guest) : undefined}
    />
  ));
}

/** Returns the sentences that follow the guests' names, with the greatest loss among them. */
function rescueText(alike: readonly [Told, ...Told[]], t: Dictionary, language: Language): string {
  const { rescued: words } = t.outage;
  const [{ guest }] = alike;
  const lost = Math.max(...alike.map((each) => each.lost ?? 0));
  const place = (guest.state === "running" ? words.runs : words.moved)(guest.node, alike.length);
  const loss = lost ? words.lost(atMost(lost, language), alike.length) : words.lostNothing;
  return `${place} ${loss} ${replicaText(alike[0], t)}`.trim();
}

/** The list of problems tells of a replica that waits for the failed node. Shared storage needs none. */
function replicaText({ lost, replica, filling, percent, awaits }: Rescue, t: Dictionary): string {
  const { rescued: words } = t.outage;
  if (lost === undefined || awaits) return "";
  if (replica) return words.replica(replica);
  if (filling) return percent === undefined ? words.filling(filling) : words.catchingUp(filling, percent);
  return words.noReplica;
}
