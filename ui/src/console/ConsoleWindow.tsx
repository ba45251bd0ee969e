/** A window that shows only a guest's console or a node's shell. It follows a guest that migrates. */

import { useEffect, useMemo } from "react";
import { keepFresh, useClusterStatus, useGuestConfig, useResources } from "../api/live";
import { nodePath } from "../api/paths";
import { GuestActionsProvider, useGuestActions } from "../guest/GuestActions";
import { ActionButtons } from "../guest/ActionButtons";
import { useRefusal } from "../guest/refusal";
import { useText, WordsFor } from "../i18n/text";
import { Loading } from "../shell/Loading";
import { TaskFocusProvider } from "../tasks/focus";
import { TaskDrawer } from "../tasks/TaskDrawer";
import { guestState, StateText } from "../tree/icons";
import { labelOf, readCluster, type Cluster, type Guest } from "../tree/model";
import ConsoleTab from "./ConsoleTab";
import type { ConsolePlace } from "./ownWindow";
import { TerminalConsole } from "./TerminalConsole";

export function ConsoleWindow({ place }: { place: ConsolePlace }) {
  useEffect(keepFresh, []);
  return (
    <TaskFocusProvider>
      <div className="kv-window">
        <main id="main">{"node" in place ? <Shell node={place.node} /> : <FoundGuest {...place} />}</main>
        <TaskDrawer />
      </div>
    </TaskFocusProvider>
  );
}

function Shell({ node }: { node: string }) {
  return (
    <>
      <header className="kv-head">
        <Title text={node} />
      </header>
      <TerminalConsole path={nodePath(node)} label={node} />
    </>
  );
}

function FoundGuest({ vmid, name }: Exclude<ConsolePlace, { node: string }>) {
  const t = useText();
  const status = useClusterStatus();
  const resources = useResources();
  const cluster = useMemo(
    () => readCluster(status.data ?? [], resources.data ?? []),
    [status.data, resources.data],
  );
  const guest = cluster.guests.find((other) => other.vmid === vmid);
  if (!status.data || !resources.data) return <Loading error={status.error ?? resources.error} />;
  if (!guest) return <p>{t.gone.guest(vmid)}</p>;
  return (
    <GuestActionsProvider cluster={cluster}>
      <WordsFor type={guest.type}>
        <GuestConsole guest={guest} cluster={cluster} name={name} />
      </WordsFor>
    </GuestActionsProvider>
  );
}

function GuestConsole({
  guest,
  cluster,
  name,
}: {
  guest: Guest;
  cluster: Cluster;
  name: string | undefined;
}) {
  const t = useText();
  const config = useGuestConfig(guest);
  const refused = useRefusal(guest, cluster)("VM.PowerMgmt");
  const { failureAlert } = useGuestActions();
  return (
    <>
      <header className="kv-head">
        <Title text={labelOf(guest)} />
        <StateText state={guest.state} text={guestState(guest, t)} />
        <ActionButtons guest={guest} cluster={cluster} onlyPower />
      </header>
      {failureAlert}
      {config.error && !config.data && <Loading error={config.error} />}
      <ConsoleTab guest={guest} config={config.data} refused={refused} initial={name} isAlone />
    </>
  );
}

function Title({ text }: { text: string }) {
  const t = useText();
  const title = `${text} · ${t.tab.console}`;
  useEffect(() => {
    document.title = title;
  }, [title]);
  return <h1>{text}</h1>;
}
