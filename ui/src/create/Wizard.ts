/** The wizard that creates a VM. Its code is not part of the page's first download. */

import { laterDialog } from "../shell/later";

export const Wizard = laterDialog(async () => (await import("./CreateWizard")).default);
