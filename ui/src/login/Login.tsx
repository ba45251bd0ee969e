/** The login form. If a login fails, the form shows the server's error message. */

import { useEffect, useEffectEvent, useState } from "react";
import {
  Alert,
  Button,
  Form,
  FormGroup,
  FormSelect,
  FormSelectOption,
  TextInput,
} from "@patternfly/react-core";
import { ApiError, isUnanswered } from "../api/client";
import { useRealms } from "../api/live";
import { finishProviderLogin, goToProvider } from "../api/provider";
import { logIn, qualifiedUser, type Challenge } from "../api/session";
import type { Realm } from "../api/types";
import { LANGUAGES, useLanguage, type Language } from "../i18n/text";
import { SecondStep } from "./SecondStep";
import { Help } from "../shell/form";
import { Logo } from "../shell/Logo";

const PAM: Realm[] = [{ realm: "pam", type: "pam", comment: "" }];

export function Login({ reason }: { reason?: string | undefined }) {
  const { t, language, setLanguage } = useLanguage();
  const realms = useRealms().data ?? PAM;
  const [username, setUsername] = useState("root");
  const [password, setPassword] = useState("");
  const [pickedRealm, setPickedRealm] = useState<string>();
  const [failure, setFailure] = useState(reason);
  const [working, setWorking] = useState(() => finishProviderLogin() !== undefined);
  const [challenge, setChallenge] = useState<Challenge>();
  const realm = pickedRealm ?? realms.find((entry) => entry.default)?.realm ?? "pam";

  const usesProvider = realms.find((entry) => entry.realm === realm)?.type === "openid";

  const showChallenge = (newChallenge: Challenge | undefined) => {
    if (!newChallenge) return;
    setChallenge(newChallenge);
    setPassword("");
    setWorking(false);
  };
  const fail = (error: unknown) => {
    const unreachable = isUnanswered(error);
    const isRefused = error instanceof ApiError && error.status === 401 && !usesProvider;
    const user = qualifiedUser(username, realm);
    const mayBeElsewhere = isRefused && realms.length > 1 && user !== "root@pam" && user !== username.trim();
    const label = realms.find((entry) => entry.realm === realm)?.comment || realm;
    const hint = mayBeElsewhere ? ` ${t.login.checkRealm(username.trim(), label)}` : "";
    setFailure(unreachable ? t.login.unreachable : (error as Error).message + hint);
    setPassword("");
    setWorking(false);
  };
  const submit = async () => {
    setWorking(true);
    setFailure(undefined);
    try {
      if (usesProvider) await goToProvider(realm);
      else showChallenge(await logIn({ username, realm, password }));
    } catch (error) {
      fail(error);
    }
  };
  const resumeLogin = useEffectEvent(() => void finishProviderLogin()?.then(showChallenge, fail));
  useEffect(() => resumeLogin(), []);
  return (
    <main className="kv-login">
      <section className="kv-login-card">
        <h1>
          <Logo size={40} /> {t.product}
        </h1>
        <p className="kv-quiet">{t.login.tagline}</p>
        {challenge ? (
          <SecondStep challenge={challenge} onBack={() => setChallenge(undefined)} />
        ) : (
          <Form
            onSubmit={(event) => {
              event.preventDefault();
              void submit();
            }}
          >
            {failure && <Alert isInline variant="danger" title={failure} role="alert" />}
            {!usesProvider && (
              <>
                <FormGroup label={t.login.username} fieldId="username">
                  <TextInput
                    id="username"
                    autoComplete="username"
                    isRequired
                    value={username}
                    onChange={(_, value) => setUsername(value)}
                  />
                </FormGroup>
                <FormGroup label={t.login.password} fieldId="password">
                  <TextInput
                    id="password"
                    type="password"
                    autoComplete="current-password"
                    autoFocus
                    isRequired
                    value={password}
                    onChange={(_, value) => setPassword(value)}
                  />
                </FormGroup>
              </>
            )}
            <div className="kv-pair">
              <FormGroup label={t.login.realm} fieldId="realm">
                <FormSelect
                  id="realm"
                  aria-describedby="realm-help"
                  value={realm}
                  onChange={(_, value) => setPickedRealm(value)}
                >
                  {realms.map((entry) => (
                    <FormSelectOption
                      key={entry.realm}
                      value={entry.realm}
                      label={entry.comment || entry.realm}
                    />
                  ))}
                </FormSelect>
                <Help id="realm" hint={t.login.realmHint} />
              </FormGroup>
              <FormGroup label={t.login.language} fieldId="language">
                <FormSelect
                  id="language"
                  value={language}
                  onChange={(_, value) => setLanguage(value as Language)}
                >
                  {Object.entries(LANGUAGES).map(([key, { name }]) => (
                    <FormSelectOption key={key} value={key} label={name} />
                  ))}
                </FormSelect>
              </FormGroup>
            </div>
            <Button
              type="submit"
              isBlock
              isLoading={working}
              isDisabled={working || (!usesProvider && password === "")}
            >
              {working ? t.login.working : usesProvider ? t.login.atProvider : t.login.submit}
            </Button>
          </Form>
        )}
      </section>
    </main>
  );
}
