/** The top of an application's summary: its image, its addresses, and what people do with it every day. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import { useLastOutput, useRunningImage } from "../api/containers";
import { useForwards } from "../api/networks";
import { guestPath } from "../api/paths";
import { useRights } from "../api/rights";
import type { GuestConfig, GuestStatus } from "../api/types";
import { useRefusal } from "../guest/refusal";
import { useContainerText } from "../i18n/containers";
import { useText } from "../i18n/text";
import { Blocked } from "../networks/Blocked";
import { laterView } from "../shell/later";
import { Act, Facts, Panel } from "../shell/parts";
import { goTo, hrefOf } from "../shell/route";
import { labelOf, type Cluster, type Guest } from "../tree/model";
import { lastLines, placeOf, type Place } from "./application";
import { RevertImageDialog, UpdateImageDialog } from "./ImageDialogs";

const Terminal = laterView(async () => (await import("../console/TerminalConsole")).TerminalConsole);

interface Props {
  guest: Guest;
  cluster: Cluster;
  config: GuestConfig;
  status: GuestStatus | undefined;
  address: string | undefined;
}

export function ApplicationPanel({ guest, cluster, config, status, address }: Props) {
  const t = useText();
  const { application: c, image: i, pull } = useContainerText();
  const refusal = useRefusal(guest, cluster);
  const mayRead = useRights()(`/vms/${guest.vmid}`, "VM.Console");
  const [hasShell, setShell] = useState(false);
  const [dialog, setDialog] = useState<"update" | "revert">();
  const close = () => setDialog(undefined);
  const previous = Object.keys(config).find((key) => String(config[key]).includes(",previous=1"));
  const noChange = refusal("VM.Config.Disk") ?? refusal("VM.Config.Options");
  const runs = guest.state === "running";
  const image = useRunningImage(guest, runs ? status?.pid : status?.["kvorum-crashed"]).data;
  const places = usePlaces(guest, runs ? image?.ports : undefined, address);
  const blocked = (useForwards().data ?? []).filter((each) => each.vmid === guest.vmid && each.blocked);
  const url = places.find((place) => place.url)?.url;
  const crash = status?.["kvorum-crashed"] && mayRead ? status["kvorum-last-crash"] : undefined;
  const noConsole = mayRead ? undefined : t.rights.lacks("VM.Console");
  const actions = (
    <span className="kv-inline">
      {url && (
        <Button size="sm" component="a" href={url} target="_blank" rel="noreferrer">
          {c.open}
        </Button>
      )}
      <Act
        name={t.tab.output}
        refused={noConsole}
        onClick={() => goTo({ view: "guest", vmid: guest.vmid, tab: "output" })}
      />
      <Act
        name={hasShell && runs ? c.closeShell : c.shell}
        refused={runs ? (noConsole ?? refusal("VM.Config.Options")) : t.console.off}
        onClick={() => setShell(!hasShell)}
      />
      <Act name={c.update} refused={noChange} onClick={() => setDialog("update")} />
      {previous && (
        <Act name={i.revert} label={i.revertTitle} refused={noChange} onClick={() => setDialog("revert")} />
      )}
    </span>
  );
  const links = places.map(({ text, url: href }) => (
    <span key={text} className="kv-mono">
      {href ? (
        <a href={href} target="_blank" rel="noreferrer">
          {text}
        </a>
      ) : (
        text
      )}
    </span>
  ));
  return (
    <Panel title={c.title} aside={actions}>
      <Facts
        facts={[
          [pull.image, image?.reference || image?.file],
          [c.reach, links.length > 0 ? <span className="kv-inline">{links}</span> : undefined],
        ]}
      />
      {blocked.map((each) => (
        <Blocked key={`${each.protocol} ${each.port}`} forward={each} />
      ))}
      {previous && crash && !crash.with_node && <p>{i.mayGoBack}</p>}
      {crash && !crash.with_node && <LastWords guest={guest} time={crash.time} />}
      {hasShell && runs && (
        <Terminal key={guest.node} path={guestPath(guest)} label={labelOf(guest)} isShell />
      )}
      {dialog === "update" && (
        <UpdateImageDialog guest={guest} hasPrevious={previous !== undefined} onClose={close} />
      )}
      {dialog === "revert" && previous && (
        <RevertImageDialog guest={guest} volume={previous} onClose={close} />
      )}
    </Panel>
  );
}

/** Returns each port's forward, or else the port at the container's own address. Forwards come first. */
function usePlaces({ vmid }: Guest, ports: readonly string[] | undefined, address?: string): Place[] {
  const forwards = (useForwards().data ?? []).filter((forward) => forward.vmid === vmid);
  if (ports === undefined) return [];
  const open = forwards.flatMap(
    ({ protocol, reach = location.hostname, port, "to-port": to, "last-port": last }) =>
      last === undefined
        ? { inside: `${to}/${protocol}`, reach, port }
        : ports // of a range, only the image's own ports are shown
            .map((inside) => ({ inside, reach, port: parseInt(inside) }))
            .filter((each) => each.inside.endsWith(protocol) && each.port >= port && each.port <= last),
  );
  const inside = open.map((each) => each.inside);
  return [
    ...open.map((each) => placeOf(each.inside, each.reach, each.port)),
    ...ports.flatMap((port) => (address && !inside.includes(port) ? placeOf(port, address) : [])),
  ];
}

function LastWords({ guest, time }: { guest: Guest; time: number }) {
  const { application: c } = useContainerText();
  const text = lastLines(useLastOutput(guest, time).data?.text ?? "");
  if (text === "") return null;
  return (
    <>
      <p>
        {c.lastWords} <a href={hrefOf({ view: "guest", vmid: guest.vmid, tab: "options" })}>{c.change}</a>
      </p>
      <div className="kv-lines kv-console-log" role="log" aria-label={c.lastWords} tabIndex={0}>
        {text}
      </div>
    </>
  );
}
