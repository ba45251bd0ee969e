/** The search box, which finds guests by id, name, node or tag. Pressing "/" moves the focus to it. */

import { useEffect, useRef, useState } from "react";
import SearchIcon from "@patternfly/react-icons/dist/esm/icons/search-icon";
import { useText } from "../i18n/text";
import { GuestIcon } from "../tree/icons";
import { matchGuests, type Guest } from "../tree/model";
import { goTo } from "./route";

const MAX_MATCHES = 12;

export function Search({ guests }: { guests: Guest[] }) {
  const t = useText();
  const input = useRef<HTMLInputElement>(null);
  const [text, setText] = useState("");
  const [cursor, setCursor] = useState(0);
  const [open, setOpen] = useState(false);
  const matches = matchGuests(guests, text, MAX_MATCHES);
  const activeIndex = Math.min(cursor, Math.max(0, matches.length - 1));
  useSlashKey(() => input.current?.focus());

  const openGuest = (guest: Guest | undefined) => {
    if (!guest) return;
    goTo({ view: "guest", vmid: guest.vmid });
    setText("");
    setOpen(false);
    input.current?.blur();
  };
  const onKeyDown = (event: React.KeyboardEvent) => {
    if (event.key === "ArrowDown") setCursor(Math.min(activeIndex + 1, matches.length - 1));
    else if (event.key === "ArrowUp") setCursor(Math.max(activeIndex - 1, 0));
    else if (event.key === "Enter") openGuest(matches[activeIndex]);
    else if (event.key === "Escape") setOpen(false);
    else return;
    event.preventDefault();
  };
  const expanded = open && text.trim() !== "";
  return (
    <div className="kv-search" role="search">
      <SearchIcon className="kv-search-icon" />
      <input
        ref={input}
        type="text"
        role="combobox"
        aria-label={t.shell.search}
        aria-expanded={expanded}
        aria-controls="found"
        aria-activedescendant={expanded && matches.length > 0 ? `found-${activeIndex}` : undefined}
        autoComplete="off"
        spellCheck={false}
        placeholder={t.shell.searchHint}
        value={text}
        onChange={(event) => {
          setText(event.target.value);
          setCursor(0);
          setOpen(true);
        }}
        onFocus={() => setOpen(true)}
        onBlur={() => setOpen(false)}
        onKeyDown={onKeyDown}
      />
      <ul className="kv-found" id="found" role="listbox" aria-label={t.guests} hidden={!expanded}>
        {expanded &&
          matches.map((guest, index) => (
            <li
              key={guest.vmid}
              id={`found-${index}`}
              role="option"
              aria-selected={index === activeIndex}
              onMouseDown={(event) => {
                event.preventDefault();
                openGuest(guest);
              }}
            >
              <GuestIcon guest={guest} />
              <span className="kv-vmid">{guest.vmid}</span> {guest.name}
              <span className="kv-quiet"> {t.guest.onNode(guest.node)}</span>
            </li>
          ))}
        {expanded && matches.length === 0 && <li className="kv-quiet">{t.shell.noMatch(text.trim())}</li>}
      </ul>
    </div>
  );
}

function useSlashKey(onSlash: () => void): void {
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const typing =
        event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
      if (event.key !== "/" || typing || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      onSlash();
    };
    window.addEventListener("keydown", onKey);
    return () => window.removeEventListener("keydown", onKey);
  });
}
