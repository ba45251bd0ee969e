/** Changes the password of a user in the realm pve. */

import { useState } from "react";
import { Alert, Button, Form } from "@patternfly/react-core";
import { changePassword } from "../api/account";
import { useText } from "../i18n/text";
import { Failure, Field, useAttempt } from "../shell/form";

const MIN_LENGTH = 8;

export function PasswordTab({ user }: { user: string }) {
  const t = useText();
  const { failure, working, attempt } = useAttempt();
  const [current, setCurrent] = useState("");
  const [password, setPassword] = useState("");
  const [repeated, setRepeated] = useState("");
  const [done, setDone] = useState(false);
  if (!user.endsWith("@pve")) return <p>{t.account.passwordElsewhere(user)}</p>;
  const problem =
    password !== "" && password.length < MIN_LENGTH
      ? t.account.tooShort(MIN_LENGTH)
      : repeated !== "" && repeated !== password
        ? t.account.differ
        : undefined;
  const submit = async () => {
    setDone(false);
    if (!(await attempt(() => changePassword(user, password, current)))) return;
    setDone(true);
    setCurrent("");
    setPassword("");
    setRepeated("");
  };
  return (
    <Form
      onSubmit={(event) => {
        event.preventDefault();
        void submit();
      }}
    >
      <Failure text={failure} />
      {done && <Alert isInline variant="success" title={t.account.passwordChanged} />}
      <Field
        id="present"
        label={t.account.present}
        value={current}
        onChange={setCurrent}
        secret="current-password"
      />
      <Field
        id="fresh"
        label={t.account.fresh}
        value={password}
        onChange={setPassword}
        secret="new-password"
      />
      <Field
        id="again"
        label={t.account.again}
        value={repeated}
        onChange={setRepeated}
        secret="new-password"
      />
      {problem !== undefined && <p role="status">{problem}</p>}
      <div>
        <Button
          type="submit"
          isLoading={working}
          isDisabled={
            working || problem !== undefined || current === "" || password === "" || repeated !== password
          }
        >
          {t.account.changePassword}
        </Button>
      </div>
    </Form>
  );
}
