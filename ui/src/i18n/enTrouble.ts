/**
 * The English error messages for missing privileges, unreachable servers, and parts of the page that fail.
 */
export const enTrouble = {
  rights: {
    lacks: (privilege: string) => `You need the privilege ${privilege} for this.`,
    readOnly: (privilege: string) =>
      `You can look at this, but not change it. You need the privilege ${privilege} for that.`,
  },
  broken: {
    title: "This part of the page has failed.",
    notLoaded: "This view could not be loaded.",
    notLoadedText: "The server does not answer, or was upgraded while the page was open.",
    silent: "The server still does not answer. Try again when it is back.",
    reload: "Reload",
  },
  errors: {
    silent: "The server does not answer.",
    silentNode: (node: string) => `Node ${node} does not answer.`,
    details: "Details",
    failed: "That has failed. The server says:",
    objections: "Nothing is changed yet. Please note:",
    anyway: "Continue anyway",
    warnings: "Your change was made. Please note:",
    expired: "Your session has expired. Log in again.",
    unanswered: (what: string) => `${what}: no answer`,
    unansweredText: "It is not known whether this was done. Check the tasks before you try again.",
    required: "Enter a value.",
    unread: {
      whole: "Enter a whole number, such as 4.",
      number: "Enter a number, such as 1.5.",
      MiB: "Enter a size, such as 4096 or 4 GiB.",
      GiB: "Enter a size, such as 32 or 1.5 TiB.",
      "MB/s": "Enter a rate in bytes per second, such as 100 MB/s or 512 kB/s.",
    },
    editedNow: "Somebody else has changed this meanwhile. If you save, yours replaces it. Current value:",
  },
};
