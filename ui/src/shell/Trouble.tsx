/** Shows what is wrong with a list's entry in its file in /etc/pve. Shows nothing for a valid entry. */

export function Trouble({ of }: { of: object | undefined }) {
  const trouble = of && "kvorum-trouble" in of ? of["kvorum-trouble"] : undefined;
  const lines = typeof trouble === "string" ? trouble.split("\n") : [];
  return lines.map((line, index) => (
    <div key={index} className="kv-bad kv-trouble">
      {line}
    </div>
  ));
}
