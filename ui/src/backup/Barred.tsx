/** Says which places of the guests' jobs a backup by hand does not reach. */

import { Alert } from "@patternfly/react-core";
import type { BackupRun } from "../api/backup";
import { useText } from "../i18n/text";

export function Barred({ runs }: { runs: readonly BackupRun[] }) {
  const { backup } = useText();
  return [...new Set(runs.flatMap(({ barred }) => barred))].map((place) => (
    <Alert key={place} component="p" isInline variant="info" title={backup.barred[place]} />
  ));
}
