/** What the views of users and tokens share. */

import { Spinner } from "@patternfly/react-core";
import { useGrantedTo } from "../api/access";
import { useSession } from "../api/session";
import { ReadFailure } from "../errors/Failure";
import { useAdminText } from "../i18n/admin";
import { useLanguage } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { Facts } from "../shell/parts";
import { hasExpired } from "./model";

export const IDLE = { failure: undefined, working: false };

export function useOwnId(): string {
  const session = useSession();
  return "user" in session ? session.user : "";
}

export function Expiry({ expire, nowMs }: { expire: number; nowMs: number }) {
  const { language } = useLanguage();
  const a = useAdminText();
  if (expire === 0) return <span className="kv-quiet">{a.never}</span>;
  const day = new Date(expire * 1000).toLocaleDateString(language, { dateStyle: "medium" });
  return <span className={hasExpired(expire, nowMs) ? "kv-bad" : undefined}>{day}</span>;
}

/** Shows what a user or token may do, with all groups, pools and roles taken into account. */
export function EffectiveDialog({ id, onClose }: { id: string; onClose: () => void }) {
  const a = useAdminText();
  const { data, error, isPending } = useGrantedTo(id);
  const facts = Object.entries(data ?? {})
    .map(([path, privileges]) => [path, Object.keys(privileges).sort().join(", ")] as const)
    .filter(([, privileges]) => privileges !== "")
    .sort();
  return (
    <Dialog title={a.effectiveOf(id)} attempt={IDLE} large onClose={onClose}>
      {error && <ReadFailure error={error} />}
      {isPending && <Spinner aria-label={a.effective} />}
      {data && (facts.length > 0 ? <Facts facts={facts} /> : <p>{a.noRights(id)}</p>)}
    </Dialog>
  );
}
