/** The tabs of a view. Each tab is a link with its own URL. */

import { useEffect, useRef } from "react";
import { Tab, Tabs, TabsComponent, TabTitleText } from "@patternfly/react-core";
import { useText } from "../i18n/text";
import { useRights } from "../api/rights";
import { hrefOf, TAB_PRIVILEGES, TABS, type Route } from "./route";

export function PlaceTabs({ route }: { route: Exclude<Route, { view: "storage" }> }) {
  const t = useText();
  const may = useRights();
  const tabs = TABS[route.view].filter((tab) => {
    const privilege = TAB_PRIVILEGES[tab];
    return privilege === undefined || tab === route.tab || may(permissionPath(route), privilege);
  });
  const active = route.tab ?? "summary";
  const frame = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const list = frame.current?.querySelector("[role=tablist]");
    if (!list) return;
    // Watch the list's size, because the list shrinks when its scroll buttons appear.
    const observer = new ResizeObserver(() => scrollToActive(list));
    observer.observe(list);
    return () => observer.disconnect();
  }, [active]);
  return (
    <div ref={frame}>
      <Tabs className="kv-tabs" component={TabsComponent.nav} aria-label={t.tab.label} activeKey={active}>
        {tabs.map((tab) => (
          <Tab
            key={tab}
            eventKey={tab}
            aria-controls={undefined} // The tabs are links, and have no panels.
            href={hrefOf({ ...route, tab } as Route)}
            title={<TabTitleText>{t.tab[tab]}</TabTitleText>}
          />
        ))}
      </Tabs>
    </div>
  );
}

/** Scrolls the list of tabs until the active tab is visible. */
function scrollToActive(list: Element): void {
  const tab = list.querySelector(".pf-m-current")?.getBoundingClientRect();
  if (!tab) return;
  const view = list.getBoundingClientRect();
  list.scrollLeft += Math.min(0, tab.left - view.left) + Math.max(0, tab.right - view.right);
}

/** Returns the permission path of the datacenter, node or guest that a view shows. */
function permissionPath(route: Exclude<Route, { view: "storage" }>): string {
  if (route.view === "datacenter") return "/";
  return route.view === "node" ? `/nodes/${route.node}` : `/vms/${route.vmid}`;
}
