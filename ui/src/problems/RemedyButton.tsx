/** The button that mends a problem. It asks first if the remedy changes a setting. */

import { useState } from "react";
import { releaseCluster, saveKeyFile, useIsRoot } from "../api/clusterSettings";
import { armHa, enableHaOn } from "../api/ha";
import { closeOpenings, createBridge } from "../api/problems";
import { recoverFrom, runJob } from "../api/replication";
import { useRights } from "../api/rights";
import { changeStorage } from "../api/storages";
import { privilegeFor } from "../guest/choices";
import { useGuestActions } from "../guest/GuestActions";
import { useLanguage, useText } from "../i18n/text";
import { atMost } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Act } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster } from "../tree/model";
import type { Remedy } from "./model";

export interface Offer {
  name: string;
  /** The path and the privilege that the remedy needs. */
  right: [string, string];
  rootOnly?: true;
  question?: { title: string; text: string };
  run: () => unknown;
}

interface Props {
  remedy: Remedy;
  cluster: Cluster;
  /** The node or guest that the button is for, if its row is about several. */
  subject?: string | undefined;
}

export function RemedyButton({ remedy, cluster, subject }: Props) {
  const t = useText();
  const may = useRights();
  const isRoot = useIsRoot();
  const { name, right, rootOnly, question, run } = useOffer(remedy, cluster);
  const [asking, setAsking] = useState(false);
  const { attempt, failure, working } = useAttempt();
  const submit = () =>
    void attempt(async () => {
      await run();
      setAsking(false);
    });
  const lacksRight = may(...right) ? undefined : t.rights.lacks(right[1]);
  const lacks = rootOnly && !isRoot ? t.backupJobs.settings.rootOnly : lacksRight;
  return (
    <>
      {!question && failure !== undefined && (
        <span className="kv-bad" role="alert">
          {failure.message}
        </span>
      )}
      <Act
        name={subject ? `${name} (${subject})` : name}
        refused={cluster.quorate ? lacks : t.quorum.actionRefused}
        onClick={question ? () => setAsking(true) : submit}
      />
      {asking && question && (
        <Dialog
          title={question.title}
          attempt={{ failure, working }}
          submit={name}
          onSubmit={submit}
          onClose={() => setAsking(false)}
        >
          <p>{question.text}</p>
        </Dialog>
      )}
    </>
  );
}

export function useOffer(remedy: Remedy, cluster: Cluster): Offer {
  const { t, language } = useLanguage();
  const { follow } = useTaskFocus();
  const { begin } = useGuestActions();
  switch (remedy.kind) {
    case "bridge":
      return {
        name: t.problems.bridge,
        right: [`/nodes/${remedy.node}`, "Sys.Modify"],
        question: { title: t.problems.bridgeAsk(remedy.node), text: t.problems.bridgeText },
        run: async () => follow(await createBridge(remedy.node)),
      };
    case "enableHa": {
      const name = t.ha.enableOn(remedy.nodes.join(", "));
      return {
        name,
        right: ["/nodes/*", "Sys.Modify"],
        question: { title: `${name}?`, text: t.ha.enableText },
        run: () => enableHaOn(remedy.nodes),
      };
    }
    case "armHa":
      return { name: t.problems.armHa, right: ["/", "Sys.Console"], run: armHa };
    case "closeOpenings": {
      const { name, ...question } = t.problems.closeOpenings;
      return { name, right: ["/", "Sys.Modify"], question, run: closeOpenings };
    }
    case "keyFile":
      return {
        name: t.backupJobs.settings.keyFile,
        right: ["/", "Sys.Modify"],
        rootOnly: true,
        run: saveKeyFile,
      };
    case "release":
    case "giveUp": {
      const { name, ...question } = t.backupJobs.settings[remedy.kind];
      const run = async () => follow(await releaseCluster(remedy.kind === "giveUp"));
      return { name, right: ["/", "Sys.Modify"], rootOnly: true, question, run };
    }
    case "disable":
      return {
        name: t.problems.disable,
        right: ["/storage", "Datastore.Allocate"],
        question: { title: t.problems.disableAsk(remedy.storage), text: t.problems.disableText },
        run: () => changeStorage(remedy.storage, { disable: 1 }),
      };
    case "replicate":
      return {
        name: t.replication.run,
        right: [`/vms/${remedy.job.split("-")[0] ?? ""}`, "VM.Replicate"],
        run: () => runJob(remedy.node, remedy.job),
      };
    case "failOver": {
      const { vmid, node, job, seconds, excluded } = remedy;
      const text = t.problems.failOverText + (excluded ? ` ${t.problems.failOverWithout(excluded)}` : "");
      return {
        name: t.problems.failOver(node, seconds > 0 ? atMost(seconds, language) : undefined),
        right: [`/vms/${vmid}`, "VM.Replicate"],
        question: { title: t.problems.failOverAsk(vmid, node), text },
        run: async () => follow(await recoverFrom(vmid, node, job)),
      };
    }
    case "tryAgain":
      return {
        name: t.problems.tryAgain,
        right: [`/vms/${remedy.vmids[0] ?? ""}`, privilegeFor("start")],
        run: () => {
          for (const guest of cluster.guests) if (remedy.vmids.includes(guest.vmid)) begin(guest, "start");
        },
      };
    case "guest": {
      const guest = cluster.guests.find(({ vmid }) => vmid === remedy.vmid);
      const privilege = privilegeFor(remedy.action);
      return {
        name: t.guest[remedy.action],
        right: [privilege.startsWith("Sys.") ? "/" : `/vms/${remedy.vmid}`, privilege],
        run: () => guest && begin(guest, remedy.action),
      };
    }
  }
}
