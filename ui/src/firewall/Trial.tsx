/** Counts down the time of a change on trial, and lets the user keep it or undo it. */

import { useEffect, useRef, useState } from "react";
import { Alert, Button } from "@patternfly/react-core";
import { isTrialOver, keepTrial, undoTrial, useTrial } from "../api/firewall";
import { useFirewallText } from "../i18n/firewall";
import { Failure, useAttempt } from "../shell/form";

export function TrialNotice() {
  const { data: trial, dataUpdatedAt } = useTrial();
  // The notice outlives its trial, so that it can say how the trial has ended.
  const [seen, setSeen] = useState({ count: 0, isOn: false });
  if (Boolean(trial) !== seen.isOn) setSeen({ count: seen.count + Number(!seen.isOn), isOn: !seen.isOn });
  if (seen.count === 0) return null;
  return <Notice key={seen.count} user={trial?.user} until={dataUpdatedAt + (trial?.seconds ?? 0) * 1000} />;
}

/** `user` is undefined after the trial. `until` is in ms, by the browser's clock. */
function Notice({ user, until }: { user: string | undefined; until: number }) {
  const f = useFirewallText();
  const keeping = useAttempt();
  const undoing = useAttempt();
  const [outcome, setOutcome] = useState<"kept" | "undone">();
  const left = useSecondsUntil(until, user !== undefined);
  const box = useRef<HTMLDivElement>(null);
  useEffect(() => {
    box.current?.scrollIntoView({ block: "nearest" });
  }, []);
  const end = (how: "kept" | "undone", request: () => Promise<void>) => async () => {
    try {
      await request();
      setOutcome(how);
    } catch (error) {
      if (!isTrialOver(error)) throw error;
    }
  };
  if (outcome !== undefined || user === undefined || left === 0) {
    const variant = outcome === "kept" ? "success" : "info";
    return <Alert isInline role="status" variant={variant} title={f.trial[outcome ?? "over"]} />;
  }
  return (
    <div ref={box}>
      <Alert isInline variant="warning" title={<span role="timer">{f.trial.countdown(left)}</span>}>
        <p role="alert">{keeping.working ? f.trial.connecting : f.trial.text(user)}</p>
        <div className="kv-inline kv-spaced">
          <Button
            size="sm"
            isDisabled={keeping.working}
            isLoading={keeping.working}
            onClick={() => void keeping.attempt(end("kept", () => keepTrial(until)))}
          >
            {f.trial.keep}
          </Button>
          <Button
            size="sm"
            variant="secondary"
            isDisabled={undoing.working}
            onClick={() => void undoing.attempt(end("undone", undoTrial))}
          >
            {f.trial.undo}
          </Button>
        </div>
        <Failure text={undoing.failure ?? keeping.failure} />
      </Alert>
    </div>
  );
}

/** Counts by itself, because the node may not answer during a trial. */
function useSecondsUntil(until: number, runs: boolean): number {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    if (!runs) return;
    const timer = setInterval(() => setNow(Date.now()), 250);
    return () => clearInterval(timer);
  }, [runs]);
  return Math.max(0, Math.round((until - now) / 1000));
}
