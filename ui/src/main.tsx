import { QueryClientProvider } from "@tanstack/react-query";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { liveData } from "./api/query";
import { resumeSession } from "./api/session";
import { LANGUAGES, loadTexts, setTexts } from "./i18n/current";
import { chosenLanguage, TextProvider } from "./i18n/text";
import { App } from "./shell/App";
import { Boundary } from "./shell/Boundary";
import { alsoLater } from "./shell/later";
import { applyTheme } from "./shell/theme";
// The style sheets come last, so that their rules override the components' rules.
import "@patternfly/react-core/dist/styles/base.css";
import "./shell/page.css";

applyTheme();
for (const { load } of Object.values(LANGUAGES)) alsoLater(load);

const container = document.getElementById("page");
if (!container) throw new Error("index.html has no element with the id page");
// No top-level await: the dictionary's file may import this one.
void loadTexts(chosenLanguage()).then((texts) => {
  setTexts(texts);
  void resumeSession();
  createRoot(container).render(
    <StrictMode>
      <QueryClientProvider client={liveData}>
        <TextProvider initial={texts}>
          <Boundary>
            <App />
          </Boundary>
        </TextProvider>
      </QueryClientProvider>
    </StrictMode>,
  );
});
