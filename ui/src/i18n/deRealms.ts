import type { enRealms } from "./enRealms";

export const deRealms: typeof enRealms = {
  realms: {
    realm: "Realm",
    type: "Typ",
    types: {
      pam: "Linux-Benutzer",
      pve: "Kvorum-Benutzer",
      ldap: "LDAP",
      ad: "Active Directory",
      openid: "OpenID Connect",
    },
    jobs: "Synchronisierungsjobs",
    none: "Es gibt keine Synchronisierungsjobs. Ein Job übernimmt Benutzer und Gruppen aus einem Verzeichnis.",
    noDirectory:
      "Nur Realms vom Typ LDAP oder Active Directory lassen sich synchronisieren. Fügen Sie zuerst einen hinzu.",
    add: "Hinzufügen",
    addTitle: "Einen Realm regelmäßig synchronisieren",
    job: "Job",
    schedule: "Zeitplan",
    schedules: {
      hourly: "stündlich",
      "*/15": "alle 15 Minuten",
      "02:30": "jede Nacht um 02:30",
      "sat 02:30": "samstags um 02:30",
    },
    scope: "Synchronisieren",
    scopes: { both: "Benutzer und Gruppen", users: "Benutzer", groups: "Gruppen" },
    enableNew: "Neue Benutzer dürfen sich anmelden",
    vanished: "Wenn ein Benutzer oder eine Gruppe nicht mehr im Verzeichnis ist, entfernen:",
    vanishes: {
      entry: "den Benutzer oder die Gruppe",
      acl: "deren Rechte",
      properties: "Namen und E-Mail-Adressen, die dort fehlen",
    },
    lastRun: "Letzter Lauf",
    nextRun: "Nächster Lauf",
    off: "deaktiviert",
    dryRun: "Testlauf",
    run: "Jetzt ausführen",
    enable: "Aktivieren",
    disable: "Deaktivieren",
  },
};
