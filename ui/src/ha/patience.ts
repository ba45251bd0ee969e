/** Switches HA to its patient timing. */

import { changeOptions } from "../api/settings";

/** HA's other options stay. */
export const bePatient = () => changeOptions({ ha: "timing=patient" });
