/** The tabs of a view. Each tab is a link with its own URL. A single tab is not shown. */

import { useEffect, useRef } from "react";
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
  return tabs.length > 1 && <TabLinks key={tabs.map(({ tab }) => tab).join()} tabs={tabs} active={active} />;
}

/** These are plain links, because PatternFly's tabs make the browser compute all styles at each rendering. */
function TabLinks({ tabs, active }: { tabs: readonly TabRoute[]; active: string }) {
  const t = useText();
  const frame = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const list = frame.current;
    if (!list) return;
    const observer = new ResizeObserver(() => scrollToActive(list));
    [list, ...list.children].forEach((each) => observer.observe(each));
    return () => observer.disconnect();
  }, [active]);
  return (
    <nav className="kv-tabs" aria-label={t.tab.label}>
      <div ref={frame} role="tablist">
        {tabs.map(({ tab = "summary", ...place }) => (
          <a key={tab} role="tab" aria-selected={tab === active} href={hrefOf({ ...place, tab } as TabRoute)}>
            {t.tab[tab]}
          </a>
        ))}
      </div>
    </nav>
  );
}

/** Scrolls the list of tabs until the active tab is in the middle, so that its neighbours show. */
function scrollToActive(list: Element): void {
  const tab = list.querySelector("[aria-selected=true]")?.getBoundingClientRect();
  if (!tab) return;
  const view = list.getBoundingClientRect();
  list.scrollLeft += (tab.left + tab.right - view.left - view.right) / 2;
}
