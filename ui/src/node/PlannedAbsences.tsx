/** The calm banner about the nodes that are in a planned change. */

import { Alert } from "@patternfly/react-core";
import { useLanguage } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import type { Route } from "../shell/route";
import { plannedState, type Cluster } from "../tree/model";

/** A brief change shows on every view. A long absence shows on the overview, and in its node's view. */
export function PlannedAbsences({ cluster, route }: { cluster: Cluster; route: Route }) {
  const { t, language } = useLanguage();
  const isOverview = route.view === "datacenter" && (route.tab ?? "summary") === "summary";
  return cluster.nodes.map((node) => {
    const state = plannedState(node);
    const isViewed = isOverview || (route.view === "node" && route.node === node.name);
    const isLong = state === "off" || state === "asleep";
    if (state === undefined || (isLong && !isViewed)) return null;
    const until = node.resource?.["kvorum-until"];
    const title =
      state === "asleep" && until
        ? t.sleep.until(node.name, dateAndTime(until, language))
        : t.sleep.sentences[state](node.name);
    return <Alert key={node.name} className="kv-outages" isInline variant="info" title={title} />;
  });
}
