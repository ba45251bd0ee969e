import type { Shape } from "./en";
import type { enTrouble } from "./enTrouble";

export const deTrouble: Shape<typeof enTrouble> = {
  rights: {
    lacks: (privilege) => `Dafür brauchen Sie das Recht ${privilege}.`,
    readOnly: (privilege) =>
      `Sie können das ansehen, aber nicht ändern. Dafür brauchen Sie das Recht ${privilege}.`,
  },
  broken: {
    title: "Dieser Teil der Seite ist ausgefallen.",
    notLoaded: "Diese Ansicht konnte nicht geladen werden.",
    notLoadedText: "Der Server antwortet nicht, oder er wurde aktualisiert, während die Seite offen war.",
    silent: "Der Server antwortet noch immer nicht. Versuchen Sie es erneut, wenn er zurück ist.",
    reload: "Neu laden",
  },
  errors: {
    silent: "Der Server antwortet nicht.",
    silentNode: (node) => `Knoten ${node} antwortet nicht.`,
    details: "Details",
    failed: "Das ist fehlgeschlagen. Der Server nennt den Grund auf Englisch:",
    objections: "Noch ist nichts geändert. Bitte beachten Sie:",
    anyway: "Trotzdem fortfahren",
    warnings: "Ihre Änderung wurde ausgeführt. Bitte beachten Sie:",
    expired: "Ihre Sitzung ist abgelaufen. Melden Sie sich neu an.",
    unanswered: (what) => `${what}: keine Antwort`,
    unansweredText:
      "Es ist nicht bekannt, ob es ausgeführt wurde. Prüfen Sie die Tasks, bevor Sie es erneut versuchen.",
    required: "Geben Sie einen Wert ein.",
    unread: {
      whole: "Geben Sie eine ganze Zahl ein, etwa 4.",
      number: "Geben Sie eine Zahl ein, etwa 1,5.",
      MiB: "Geben Sie eine Größe ein, etwa 4096 oder 4 GiB.",
      GiB: "Geben Sie eine Größe ein, etwa 32 oder 1,5 TiB.",
      "MB/s": "Geben Sie eine Rate in Byte pro Sekunde ein, etwa 100 MB/s oder 512 kB/s.",
    },
    editedNow:
      "Jemand anderes hat das inzwischen geändert. Wenn Sie speichern, ersetzt Ihre Eingabe den aktuellen Wert:",
  },
};
