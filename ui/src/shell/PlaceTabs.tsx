/** The tabs of a view. Each tab is a link with its own URL. A single tab is not shown. */

import { useEffect, useRef } from "react";
import { Tab, Tabs, TabsComponent, TabTitleText } from "@patternfly/react-core";
import { useText } from "../i18n/text";
import type { GuestType } from "../api/paths";
import { useRights } from "../api/rights";
import { hrefOf, maySee, tabsBeside, type TabRoute } from "./route";
import { useHiddenTabs } from "./singleNode";

/** A guest's tabs depend on its `type`. */
export function PlaceTabs({ route, type }: { route: TabRoute; type?: GuestType }) {
  const may = useRights();
  const hidden = useHiddenTabs();
  const active = route.tab ?? "summary";
  const tabs = tabsBeside(route, type).filter(
    (other) => other.tab === active || (maySee(other, may) && !hidden.has(other.tab)),
  );
  // Another set of tabs gets a new list, which would otherwise keep its scroll buttons.
  return tabs.length > 1 && <TabLinks key={tabs.map(({ tab }) => tab).join()} tabs={tabs} active={active} />;
}

function TabLinks({ tabs, active }: { tabs: readonly TabRoute[]; active: string }) {
  const t = useText();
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
        {tabs.map(({ tab = "summary", ...place }) => (
          <Tab
            key={tab}
            eventKey={tab}
            aria-controls={undefined} // The tabs are links, and have no panels.
            href={hrefOf({ ...place, tab } as TabRoute)}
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
