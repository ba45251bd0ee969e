/** A small picture of a running VM's display, which links to the console. */

import { useEffect, useRef, useState } from "react";
import { vmPath } from "../api/paths";
import { useRights } from "../api/rights";
import type { GuestConfig } from "../api/types";
import { useText } from "../i18n/text";
import { hrefOf } from "../shell/route";
import { isVm, labelOf, type Guest } from "../tree/model";
import { consolesOf } from "./consoles";

const REFRESH_MS = 5_000;

export function Picture({ guest, config }: { guest: Guest; config: GuestConfig }) {
  const mayLook = useRights()(`/vms/${guest.vmid}`, "VM.Console");
  const isOn = guest.state === "running" || guest.state === "paused";
  const hasDisplay = isVm(guest) && consolesOf(config)[0] === "display";
  return mayLook && isOn && hasDisplay && <LivePicture key={guest.node} guest={guest} />;
}

function LivePicture({ guest }: { guest: Guest }) {
  const t = useText();
  const frame = useRef<HTMLAnchorElement>(null);
  const isVisible = useIsVisible(frame);
  const [askedAt, setAskedAt] = useState(Date.now);
  const [answer, setAnswer] = useState<{ askedAt: number; failed: boolean }>();
  // The next request waits for the last answer, so that requests can't pile up at a slow node.
  const isAnswered = answer?.askedAt === askedAt;
  useEffect(() => {
    if (!isVisible || !isAnswered) return;
    const timer = setTimeout(() => setAskedAt(Date.now()), askedAt + REFRESH_MS - Date.now());
    return () => clearTimeout(timer);
  }, [isVisible, isAnswered, askedAt]);
  return (
    <a
      className="kv-picture"
      ref={frame}
      href={hrefOf({ view: "guest", vmid: guest.vmid, tab: "console" })}
      aria-label={t.console.openFor(labelOf(guest))}
      title={t.console.openFor(labelOf(guest))}
    >
      <img
        alt=""
        hidden={answer?.failed ?? true}
        src={`/api2/png/kvorum${vmPath(guest.node, guest.vmid)}/preview?time=${askedAt}`}
        onLoad={() => setAnswer({ askedAt, failed: false })}
        onError={() => setAnswer({ askedAt, failed: true })}
      />
      {answer?.failed && <span>{t.console.noPicture}</span>}
    </a>
  );
}

/** Returns whether an element is scrolled into view, in a window that is not hidden. */
function useIsVisible(element: React.RefObject<Element | null>): boolean {
  const [isInView, setInView] = useState(false);
  const [isHidden, setHidden] = useState(document.hidden);
  useEffect(() => {
    const observer = new IntersectionObserver((entries) =>
      setInView(entries.at(-1)?.isIntersecting ?? false),
    );
    const onChange = () => setHidden(document.hidden);
    if (element.current) observer.observe(element.current);
    document.addEventListener("visibilitychange", onChange);
    return () => {
      observer.disconnect();
      document.removeEventListener("visibilitychange", onChange);
    };
  }, [element]);
  return isInView && !isHidden;
}
