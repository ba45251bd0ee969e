/** Shows in a dialog what its removal or move would do to other objects, as the server says it. */

import { Alert } from "@patternfly/react-core";
import type { Consequence } from "../api/dependents";
import type { Live } from "../api/query";
import { useDependentsText } from "../i18n/dependents";

export function Dependents({ answer: { data, error } }: { answer: Live<Consequence[]> }) {
  const t = useDependentsText();
  if (error && !data) {
    return (
      <Alert isInline variant="warning" title={t.unknown}>
        {error.message}
      </Alert>
    );
  }
  if (!data) return <p className="kv-quiet">{t.checking}</p>;
  const breaking = data.filter(({ breaks }) => breaks);
  const following = data.filter(({ breaks }) => !breaks);
  return (
    <>
      {breaking.length > 0 && (
        <Alert isInline variant="warning" role="alert" title={t.breaks}>
          <Sentences rows={breaking} />
        </Alert>
      )}
      {following.length > 0 && (
        <Alert isInline variant="info" title={t.follows}>
          <Sentences rows={following} />
        </Alert>
      )}
    </>
  );
}

/** A code of a newer server keeps that server's sentence. */
function Sentences({ rows }: { rows: readonly Consequence[] }) {
  const t = useDependentsText();
  const sentences: Partial<typeof t.sentences> = t.sentences;
  return rows.map(({ code, names, more, message }) => {
    const rest = more === 0 ? "" : names.length === 0 ? t.hidden(more) : ` ${t.more(more)}`;
    const sentence = sentences[code];
    return (
      <p key={code} className="kv-dependents">
        {sentence === undefined ? message : `${sentence}: ${names.join(", ")}${rest}.`}
      </p>
    );
  });
}
