/** A small dropdown menu. Its button shows either a label, or three dots with a name for screen readers. */

import { useState, type ReactNode } from "react";
import { Dropdown, DropdownList, MenuToggle } from "@patternfly/react-core";
import EllipsisIcon from "@patternfly/react-icons/dist/esm/icons/ellipsis-v-icon";

interface MenuProps {
  label: string;
  look?: "default" | "secondary" | "dots";
  isDisabled?: boolean;
  /** If true, the menu is placed next to its button in the DOM, instead of at the end of the body. */
  isInline?: boolean;
  /** The items of the menu. */
  children: ReactNode;
}

export function Menu({ label, look = "default", isDisabled = false, isInline = false, children }: MenuProps) {
  const [open, setOpen] = useState(false);
  const toggleProps = { size: "sm", isExpanded: open, isDisabled, onClick: () => setOpen(!open) } as const;
  return (
    <Dropdown
      isOpen={open}
      onOpenChange={setOpen}
      onSelect={() => setOpen(false)}
      popperProps={{ position: "end", ...(isInline ? { appendTo: "inline" as const } : {}) }}
      toggle={(ref) =>
        look === "dots" ? (
          <MenuToggle ref={ref} {...toggleProps} variant="plain" aria-label={label} icon={<EllipsisIcon />} />
        ) : (
          <MenuToggle ref={ref} {...toggleProps} variant={look}>
            {label}
          </MenuToggle>
        )
      }
    >
      <DropdownList>{children}</DropdownList>
    </Dropdown>
  );
}
