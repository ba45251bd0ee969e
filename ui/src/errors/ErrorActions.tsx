/** The button and the link that help with an error. They ask in place, because they may be in a dialog. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import { call, type Cause } from "../api/client";
import { setOptions, unlockGuest } from "../api/guest";
import { setMaintenance } from "../api/ha";
import { vmPath } from "../api/paths";
import { useRights } from "../api/rights";
import { useSession } from "../api/session";
import { changeStorage } from "../api/storages";
import { useGuestActions } from "../guest/GuestActions";
import { drivesOf, withoutCds } from "../guest/migration";
import { ERROR_TEXTS } from "../i18n/errors";
import { fill } from "../i18n/fill";
import { useLanguage } from "../i18n/text";
import type { Remedy } from "../problems/model";
import { useOffer, type Offer } from "../problems/RemedyButton";
import { useAttempt } from "../shell/form";
import { Act } from "../shell/parts";
import { hrefOf, maySee, useRoute } from "../shell/route";
import type { Cluster } from "../tree/model";
import { helpFor, type Fix } from "./help";

export interface ErrorActionsProps {
  cause: Cause;
  /** The node on which the error happened. */
  node: string | undefined;
  /** Called before a link or a button takes the user elsewhere. A dialog closes then. */
  onLeave: (() => void) | undefined;
}

export function ErrorActions({ cause, node, onLeave }: ErrorActionsProps) {
  const { t, language } = useLanguage();
  const { cluster } = useGuestActions();
  const may = useRights();
  const here = hrefOf(useRoute());
  const { fix, remedy, place } = helpFor(cause, cluster, node);
  const isElsewhere = place !== undefined && (hrefOf(place) !== here || onLeave !== undefined);
  const link = isElsewhere && place.view !== "storage" && maySee(place, may) && (
    <a href={hrefOf(place)} onClick={onLeave}>
      {fill(ERROR_TEXTS[language].open, { view: t.tab[place.tab ?? "summary"] })}
    </a>
  );
  return (
    <div className="kv-error-actions">
      {fix && <FixButton fix={fix} />}
      {remedy && <SharedRemedy remedy={remedy} cluster={cluster} onLeave={onLeave} />}
      {link}
    </div>
  );
}

function SharedRemedy(props: { remedy: Remedy; cluster: Cluster; onLeave: ErrorActionsProps["onLeave"] }) {
  const offer = useOffer(props.remedy, props.cluster);
  if (props.remedy.kind !== "guest") return <OfferButton offer={offer} />;
  const run = () => {
    props.onLeave?.();
    offer.run();
  };
  return <OfferButton offer={{ ...offer, run }} onlyBegins />;
}

function FixButton({ fix }: { fix: Fix }) {
  const { t, language } = useLanguage();
  const session = useSession();
  const e = ERROR_TEXTS[language];
  switch (fix.kind) {
    case "unlock": {
      const { vmid } = fix.guest;
      const offer: Offer = {
        name: e.unlock,
        right: [`/vms/${vmid}`, "VM.Config.Options"],
        question: { title: e.unlock, text: e.unlockText },
        run: () => unlockGuest(fix.guest),
      };
      const isRoot = session.state === "in" && session.user === "root@pam";
      return <OfferButton offer={offer} refused={isRoot ? undefined : e.sentences["root-only"]} />;
    }
    case "eject": {
      const right: Offer["right"] = [`/vms/${fix.guest.vmid}`, "VM.Config.CDROM"];
      return <OfferButton offer={{ name: t.migrate.eject, right, run: () => eject(fix) }} />;
    }
    case "enable": {
      const run = () => changeStorage(fix.storage, { disable: 0 });
      return <OfferButton offer={{ name: e.enable, right: ["/storage", "Datastore.Allocate"], run }} />;
    }
    case "endMaintenance": {
      const run = () => setMaintenance(fix.node, false);
      return <OfferButton offer={{ name: e.endMaintenance, right: ["/", "Sys.Console"], run }} />;
    }
  }
}

/** Ejects the CD that the error names. The error may be old, so the drive may hold something else by now. */
async function eject({ guest, drive, volume }: Extract<Fix, { kind: "eject" }>): Promise<void> {
  const config = await call("GET", `${vmPath(guest.node, guest.vmid)}/config`);
  if (drivesOf(config).some(([key, held]) => key === drive && held === volume))
    await setOptions(guest, withoutCds(config, [drive]));
}

interface OfferProps {
  offer: Offer;
  refused?: string | undefined;
  /** Whether the button only begins an action, which has its own dialog or task. */
  onlyBegins?: boolean;
}

function OfferButton({ offer: { name, right, question, run }, refused, onlyBegins = false }: OfferProps) {
  const { t, language } = useLanguage();
  const e = ERROR_TEXTS[language];
  const lacks = useRights()(...right) ? undefined : t.rights.lacks(right[1]);
  const [step, setStep] = useState<"offered" | "asking" | "done">("offered");
  const { attempt, failure, working } = useAttempt();
  const submit = () =>
    void attempt(async () => {
      await run();
      if (!onlyBegins) setStep("done");
    });
  if (step === "done") return <strong role="status">{e.done}</strong>;
  const isAsking = step === "asking";
  return (
    <>
      {isAsking && <p>{question?.text}</p>}
      {failure && <p className="kv-bad">{failure.message}</p>}
      <Act
        name={isAsking ? e.confirm : name}
        primary={isAsking}
        refused={refused ?? lacks ?? (working ? t.loading : undefined)}
        onClick={question && !isAsking ? () => setStep("asking") : submit}
      />
      {isAsking && (
        <Button size="sm" variant="link" onClick={() => setStep("offered")}>
          {t.cancel}
        </Button>
      )}
    </>
  );
}
