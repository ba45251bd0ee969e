/** A small dropdown menu. Its button shows either a label, or three dots with a name for screen readers. */

import { useState, type ReactNode } from "react";
import { Dropdown, DropdownItem, DropdownList, MenuToggle } from "@patternfly/react-core";
import EllipsisIcon from "@patternfly/react-icons/dist/esm/icons/ellipsis-v-icon";
import { useText } from "../i18n/text";
import { Act } from "./parts";

interface MenuProps {
  label: string;
  look?: "secondary" | "dots";
  isDisabled?: boolean;
  /** If true, the menu is placed next to its button in the DOM, instead of at the end of the body. */
  isInline?: boolean;
  /** The items of the menu. */
  children: ReactNode;
}

export function Menu({
  label,
  look = "secondary",
  isDisabled = false,
  isInline = false,
  children,
}: MenuProps) {
  const [open, setOpen] = useState(false);
  const toggleProps = { size: "sm", isExpanded: open, isDisabled, onClick: () => setOpen(!open) } as const;
  return (
    <Dropdown
      isOpen={open}
      onOpenChange={setOpen}
      onSelect={() => setOpen(false)}
      // A dialog returns the focus to where it was. The console's inline menu gives it to the screen.
      shouldFocusToggleOnSelect={!isInline}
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

export interface RowAction {
  name: string;
  /** Why the action is not possible. */
  refused?: string | undefined;
  run: () => void;
}

/**
 * The last cell of a table's row, with the actions for the object `name`. A disabled action says why.
 * "Edit" also stands beside the menu, as in every other table.
 */
export function RowMenu({ name, actions }: { name: string; actions: readonly RowAction[] }) {
  const t = useText();
  const edit = actions.find((action) => action.name === t.ha.edit);
  return (
    <td className="kv-acts">
      <span>
        {edit && (
          <Act name={edit.name} label={t.options.editOf(name)} refused={edit.refused} onClick={edit.run} />
        )}
        <Menu label={t.guest.actionsOf(name)} look="dots">
          {actions.map(({ name: label, refused, run }) => (
            <DropdownItem key={label} isDisabled={refused !== undefined} description={refused} onClick={run}>
              {label}
            </DropdownItem>
          ))}
        </Menu>
      </span>
    </td>
  );
}
