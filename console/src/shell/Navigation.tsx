import { NativeSelect } from "@mantine/core";
import { useLocation } from "@tanstack/react-router";
import {
  CalendarClock,
  Gauge,
  Globe,
  KeyRound,
  LayoutDashboard,
  Package,
  Play,
  SquareFunction,
  Users,
} from "lucide-react";
import { queryString } from "../api/http";
import { useProjects } from "../api/projects";
import { useMayAdminister, useSession } from "../api/session";
import { pagePath, useGo, useScope, useUrlState } from "../lib/location";
import { Link } from "../ui/links";

const SECTIONS = {
  Overview: LayoutDashboard,
  Runs: Play,
  Tasks: SquareFunction,
  Triggers: CalendarClock,
  Apps: Globe,
  Artifacts: Package,
  Secrets: KeyRound,
  Capacity: Gauge,
};

export function Navigation() {
  const inPath = useScope();
  const [{ project = "", domain = "" }] = useUrlState();
  const go = useGo();
  const { project: preferred, user } = useSession() ?? {};
  const managesUsers = useMayAdminister()("*") && user;
  const shown = useLocation().pathname.split("/")[inPath.project ? 6 : 2]?.replace("tracked-", "") || "runs";
  // Users belong to no project, so their page carries the chosen one in its query.
  const current = shown === "users" && project && domain ? { project, domain } : inPath;
  const section = shown === "users" ? "runs" : shown;
  const projects = useProjects();
  const fallback = projects.find(({ id }) => id === preferred) ?? projects[0];
  const domains = fallback?.domains?.map(({ id = "" }) => id) ?? [];
  const scope = current.project ? current : { project: fallback?.id ?? "", domain: domains[0] ?? "" };
  const home = section === "overview" ? "/v2/overview" : "/";
  const names = new Set([...projects.map(({ id = "" }) => id), scope.project].filter(Boolean));
  return (
    <>
      <div className="scope">
        <NativeSelect
          label="Project"
          data={[{ value: "", label: "All projects" }, ...names]}
          value={current.project}
          onChange={({ target }) => go(target.value ? pagePath({ ...scope, project: target.value }, section) : home)}
        />
        <NativeSelect
          label="Domain"
          disabled={!current.project}
          data={current.project ? [...new Set([...domains, current.domain])] : [{ value: "", label: "All domains" }]}
          value={current.domain}
          onChange={({ target }) => go(pagePath({ ...scope, domain: target.value }, section))}
        />
      </div>
      <nav aria-label="Sections">
        {scope.project &&
          Object.entries(SECTIONS).map(([name, Icon]) => (
            <Link
              key={name}
              href={name === "Overview" && !current.project ? "/v2/overview" : pagePath(scope, name.toLowerCase())}
              aria-current={name.toLowerCase() === shown || undefined}
            >
              <Icon size={16} />
              {name}
            </Link>
          ))}
        {managesUsers && (
          <Link href={`/v2/users${queryString({ ...current })}`} aria-current={shown === "users" || undefined}>
            <Users size={16} />
            Users
          </Link>
        )}
      </nav>
    </>
  );
}
