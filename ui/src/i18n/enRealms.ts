/** Realms, and the jobs that sync them. */
export const enRealms = {
  realms: {
    realm: "Realm",
    type: "Type",
    types: {
      pam: "Linux users",
      pve: "Kvorum users",
      ldap: "LDAP",
      ad: "Active Directory",
      openid: "OpenID Connect",
    } as Readonly<Record<string, string>>,
    jobs: "Sync jobs",
    none: "There are no sync jobs. A job copies users and groups from a directory.",
    noDirectory: "Only realms of type LDAP or Active Directory can be synced. Add one first.",
    add: "Add",
    addTitle: "Sync a realm regularly",
    job: "Job",
    schedule: "Schedule",
    schedules: {
      hourly: "every hour",
      "*/15": "every 15 minutes",
      "02:30": "every night at 02:30",
      "sat 02:30": "Saturdays at 02:30",
    },
    scope: "Sync",
    scopes: { both: "users and groups", users: "users", groups: "groups" } as Readonly<
      Record<string, string>
    >,
    enableNew: "New users may log in",
    vanished: "When the directory no longer has a user or group, remove:",
    vanishes: {
      entry: "the user or group",
      acl: "their rights",
      properties: "names and e-mail addresses that it no longer has",
    },
    lastRun: "Last run",
    nextRun: "Next run",
    off: "disabled",
    dryRun: "Dry run",
    run: "Run now",
    enable: "Enable",
    disable: "Disable",
  },
};
