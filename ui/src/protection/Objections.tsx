/** Repeats what the verdict objects to in a part that lacks no step, and links to the views that help. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import type { Plan } from "../api/protect";
import type { Finding } from "../api/verdicts";
import { useProtectionText } from "../i18n/protection";
import { useVerdictText } from "../i18n/verdict";
import { hrefOf } from "../shell/route";
import { useFindingText } from "./Findings";
import type { GuestPlan, Part } from "./plan";

interface Props {
  part: Part;
  plan: Plan;
  /** Names some of the plan's guests. */
  namesOf: (plans: readonly GuestPlan[]) => string;
  onLeave: () => void;
}

export function Objections({ part, plan, namesOf, onLeave }: Props) {
  const { protect: p } = useProtectionText();
  const v = useVerdictText();
  const [openedMs] = useState(Date.now);
  const findingText = useFindingText(openedMs);
  const textOf = (finding: Finding) =>
    finding.code === "backup-beside-disk" && finding.storage
      ? p.warnings["same-storage"](finding.storage)
      : `${part === "ha" ? v.failure : v.parts[part]}: ${findingText(finding)}`;
  const groups = new Map<string, { finding: Finding; plans: GuestPlan[] }>();
  for (const guest of plan.guests)
    for (const finding of guest[part].findings) {
      const text = textOf(finding);
      groups.set(text, { finding, plans: [...(groups.get(text)?.plans ?? []), guest] });
    }
  const isBeside = [...groups.values()].some(({ finding }) => finding.code === "backup-beside-disk");
  const link = (tab: "backups" | "storage", text: string) => (
    <a href={hrefOf({ view: "datacenter", tab })} onClick={onLeave}>
      {text}
    </a>
  );
  return (
    <>
      {[...groups].map(([text, { finding, plans }]) => (
        <Alert
          key={text}
          component="p"
          isInline
          variant={finding.level === "broken" ? "danger" : "warning"}
          title={plan.guests.length > 1 ? `${namesOf(plans)} – ${text}` : text}
        />
      ))}
      {part === "backup" && groups.size > 0 && (
        <div className="kv-part-links">
          {link("backups", v.toJobs)}
          {isBeside && link("storage", v.toStorages)}
        </div>
      )}
    </>
  );
}
