/** The whole page: the login form, or the view that the URL selects. */

import { useEffect } from "react";
import { Spinner } from "@patternfly/react-core";
import { forgetAll } from "../api/live";
import { useSession } from "../api/session";
import { consolePlaceOf } from "../console/ownWindow";
import { useText } from "../i18n/text";
import { Login } from "../login/Login";
import { Console } from "./Console";
import { laterView } from "./later";
import { useHash } from "./route";

const ConsoleWindow = laterView(async () => (await import("../console/ConsoleWindow")).ConsoleWindow);

export function App() {
  const session = useSession();
  const t = useText();
  const consolePlace = consolePlaceOf(useHash());
  const loggedOut = session.state === "out";
  useEffect(() => {
    if (loggedOut) forgetAll();
  }, [loggedOut]);
  if (session.state === "checking") return <Spinner className="kv-checking" aria-label={t.loading} />;
  if (session.state === "out") return <Login reason={session.reason} />;
  if (consolePlace) return <ConsoleWindow place={consolePlace} />;
  return <Console user={session.user} />;
}
