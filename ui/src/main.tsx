import { QueryClientProvider } from "@tanstack/react-query";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { liveData } from "./api/live";
import { resumeSession } from "./api/session";
import { TextProvider } from "./i18n/text";
import { App } from "./shell/App";
import { Boundary } from "./shell/Boundary";
import { applyTheme } from "./shell/theme";
// The style sheets come last, so that their rules override the components' rules.
import "@patternfly/react-core/dist/styles/base.css";
import "./shell/page.css";

applyTheme();
void resumeSession();

const container = document.getElementById("page");
if (!container) throw new Error("index.html has no element with the id page");
createRoot(container).render(
  <StrictMode>
    <QueryClientProvider client={liveData}>
      <TextProvider>
        <Boundary>
          <App />
        </Boundary>
      </TextProvider>
    </QueryClientProvider>
  </StrictMode>,
);
