/** The dialogs that create a VM or a container. Their code is not part of the page's first download. */

import { laterDialog } from "../shell/later";

export const Wizard = laterDialog(async () => (await import("./CreateVm")).CreateVm);
export const ContainerDialog = laterDialog(
  async () => (await import("../container/CreateDialog")).CreateDialog,
);
