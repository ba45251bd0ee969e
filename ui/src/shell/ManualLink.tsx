/**
 * The link from the current view to its page of the manual, which the node serves.
 * `manual.json` names each view's page and anchor. tests/unit/docs/test_served_manual.py checks that they exist.
 */

import HelpIcon from "@patternfly/react-icons/dist/esm/icons/outlined-question-circle-icon";
import type { GuestType } from "../api/paths";
import { useLanguage, type Language } from "../i18n/text";
import type { Cluster } from "../tree/model";
import manual from "./manual.json";
import { tabFor, useRoute, type Route, type Tab } from "./route";

/** A container's tab has the topic of a VM's tab, unless it has its own. */
const CONTAINER_TOPICS: Partial<Record<Tab<"guest">, string>> = manual.container;

function topicOf(route: Route, type: GuestType): string {
  if (route.view === "storage") return manual.storage.summary;
  if (route.view === "datacenter") return manual.datacenter[route.tab ?? "summary"];
  if (route.view === "node") return manual.node[route.tab ?? "summary"];
  const tab = tabFor(type, route.tab ?? "summary");
  return (type === "lxc" ? CONTAINER_TOPICS[tab] : undefined) ?? manual.guest[tab];
}

/** Returns the URL of a topic such as `backup#jobs`. The English anchors also work on the German pages. */
export function manualHref(topic: string, language: Language): string {
  return `manual/${language === "de" ? "de/" : ""}${topic.replace(/#|$/, ".html$&")}`;
}

export function ManualLink({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const route = useRoute();
  const guest = route.view === "guest" ? cluster.guests.find(({ vmid }) => vmid === route.vmid) : undefined;
  const href = manualHref(topicOf(route, guest?.type ?? "qemu"), language);
  return (
    <a className="kv-manual" href={href} target="_blank" rel="help noreferrer" title={t.shell.helpText}>
      <HelpIcon />
      {t.shell.help}
    </a>
  );
}
