/** The part of a node's dialogs that offers to move its running guests. */

import { useState } from "react";
import { actOnMany } from "../api/actions";
import { call } from "../api/client";
import { guestPath } from "../api/paths";
import { useQueries } from "../api/query";
import { useRights } from "../api/rights";
import { ONE_LOOK } from "../api/topics";
import { useLanguage } from "../i18n/text";
import { CheckField } from "../shell/fields";
import { useTaskFocus } from "../tasks/focus";
import { isVm, labelOf, type Guest, type Node } from "../tree/model";
import { planEvacuation, type Move } from "./evacuation";

/**
 * Returns the form for `guests`, and the function that starts the chosen migrations to `nodes`.
 * That function returns the tasks' UPIDs. `isProposed` says whether the boxes are ticked at first.
 */
export function useEvacuation(
  guests: readonly Guest[],
  nodes: Node[],
  labels: Record<Guest["type"], string>,
  isProposed = false,
) {
  const { t, language } = useLanguage();
  const may = useRights();
  const { follow } = useTaskFocus();
  const [clicked, setClicked] = useState<Partial<Record<Guest["type"], boolean>>>({});
  const chosen = { qemu: isProposed, lxc: isProposed, ...clicked };
  // With the figures of the dialog's start, the targets don't change while the user reads them.
  const [initial] = useState({ nodes, guests });
  const mayMove = ({ vmid }: Guest) => may(`/vms/${vmid}`, "VM.Migrate");
  const checks = useQueries({
    queries: guests.map((guest) => ({
      queryKey: ["evacuation", guest.vmid, guest.node],
      changedBy: ONE_LOOK,
      queryFn: () => call("GET", `${guestPath(guest)}/migrate`),
      enabled: mayMove(guest),
      staleTime: "static" as const,
      gcTime: 0,
    })),
  });
  const { moves, stays } = planEvacuation(
    guests.map((guest, index) => ({
      guest: {
        ...guest,
        resource: (initial.guests.find(({ vmid }) => vmid === guest.vmid) ?? guest).resource,
      },
      check: checks[index]?.data,
      refused: mayMove(guest) ? checks[index]?.error?.message : t.rights.lacks("VM.Migrate"),
    })),
    nodes.map((node) => ({
      ...node,
      resource: initial.nodes.find(({ name }) => name === node.name)?.resource ?? node.resource,
    })),
    t,
    language,
  );
  const isChecking = checks.some(({ isLoading }) => isLoading);
  const wanted = moves.filter(({ guest }) => chosen[guest.type]);
  const start = async () => {
    const upids = [];
    for (const target of new Set(wanted.map((move) => move.target))) {
      const vmids = wanted.filter((move) => move.target === target).map(({ guest }) => guest.vmid);
      const upid = await actOnMany("migrate", vmids, { target, online: 1, "with-local-disks": 1 });
      follow(upid);
      upids.push(upid);
    }
    return upids;
  };
  const describe = ({ guest, target, copiesDisks }: Move) =>
    (copiesDisks ? t.power.withDisks : t.power.goesTo)(labelOf(guest), target);
  const choice = (type: Guest["type"], list: Move[]) =>
    list.length > 0 && (
      <CheckField
        id={`evacuate-${type}`}
        label={labels[type]}
        description={`${list.map(describe).join(", ")}. ${t.power.noReturn}`}
        checked={chosen[type]}
        onChange={(on) => setClicked({ ...clicked, [type]: on })}
      />
    );
  const form = isChecking ? (
    <p className="kv-quiet">{t.loading}</p>
  ) : (
    <>
      {choice(
        "qemu",
        moves.filter(({ guest }) => isVm(guest)),
      )}
      {choice(
        "lxc",
        moves.filter(({ guest }) => !isVm(guest)),
      )}
      {stays.length > 0 && (
        <section aria-label={t.power.immovable}>
          <strong>{t.power.immovable}</strong>
          {stays.map(({ guest, reason }) => (
            <p key={guest.vmid}>{`${labelOf(guest)} – ${reason}`}</p>
          ))}
        </section>
      )}
    </>
  );
  return { form, start, isChecking, moving: wanted.map(({ guest }) => guest) };
}
