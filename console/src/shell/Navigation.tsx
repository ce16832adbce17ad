import { NativeSelect } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { useLocation } from "@tanstack/react-router";
import { CalendarClock, Gauge, Globe, KeyRound, Package, Play, SquareFunction } from "lucide-react";
import { allPages, flyte } from "../api/flyte";
import { useSession } from "../api/session";
import { pagePath, useGo, useScope } from "../lib/location";
import { Link } from "../ui/links";

const SECTIONS = {
  Runs: Play,
  Tasks: SquareFunction,
  Triggers: CalendarClock,
  Apps: Globe,
  Artifacts: Package,
  Secrets: KeyRound,
  Capacity: Gauge,
};

const listProjects = () =>
  allPages(async (token) => {
    const { projects } = await flyte.projects("listProjects", { limit: 200, token });
    return [projects?.projects, projects?.token];
  });

export function Navigation() {
  const current = useScope();
  const go = useGo();
  const preferred = useSession()?.project;
  const section = useLocation().pathname.split("/")[6]?.replace("tracked-", "") || "runs";
  const { data: projects = [] } = useQuery({ queryKey: ["projects"], queryFn: listProjects, refetchInterval: 60_000 });
  const fallback = projects.find(({ id }) => id === preferred) ?? projects[0];
  const domains = fallback?.domains?.map(({ id = "" }) => id) ?? [];
  const scope = current.project ? current : { project: fallback?.id ?? "", domain: domains[0] ?? "" };
  const names = new Set([...projects.map(({ id = "" }) => id), scope.project].filter(Boolean));
  return (
    <>
      <div className="scope">
        <NativeSelect
          label="Project"
          data={[{ value: "", label: "All projects" }, ...names]}
          value={current.project}
          onChange={({ target }) => go(target.value ? pagePath({ ...scope, project: target.value }, section) : "/")}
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
              href={pagePath(scope, name.toLowerCase())}
              aria-current={name.toLowerCase() === section || undefined}
            >
              <Icon size={16} />
              {name}
            </Link>
          ))}
      </nav>
    </>
  );
}
