import {
  createRootRoute,
  createRoute,
  createRouter,
  lazyRouteComponent,
  type RouteComponent,
} from "@tanstack/react-router";
import { queryString } from "./api/http";
import { RunPage } from "./run/RunPage";
import { RunsPage } from "./runs/RunsPage";
import { Broken } from "./shell/Broken";
import { Shell } from "./shell/Shell";
import { Empty } from "./ui/states";

/** Left to itself, the router reloads when a script fails to load, which loses the console if the server is down. */
const lazyPage = (load: () => Promise<{ default: RouteComponent }>) =>
  lazyRouteComponent(() => load().catch((error: unknown) => ({ default: () => <Broken error={error} /> })));

const OverviewPage = lazyPage(() => import("./overview/OverviewPage"));
const TriggersPage = lazyPage(() => import("./triggers/TriggersPage"));

/** The SDK prints links to these paths. */
const projectPages: Record<string, RouteComponent> = {
  "": RunsPage,
  "/runs": RunsPage,
  "/runs/$name": RunPage,
  "/runs/$name/compare": lazyPage(() => import("./compare/ComparePage")),
  "/overview": OverviewPage,
  "/tracked-runs": RunsPage,
  "/tracked-runs/$name": RunPage,
  "/tasks": lazyPage(() => import("./tasks/TasksPage")),
  "/tasks/$name": lazyPage(() => import("./tasks/TaskPage")),
  "/triggers": TriggersPage,
  "/triggers/$task": TriggersPage,
  "/triggers/$task/$name": TriggersPage,
  "/apps": lazyPage(() => import("./apps/AppsPage")),
  "/apps/$name": lazyPage(() => import("./apps/AppPage")),
  "/artifacts": lazyPage(() => import("./artifacts/ArtifactsPage")),
  "/artifacts/$name": lazyPage(() => import("./artifacts/ArtifactPage")),
  "/secrets": lazyPage(() => import("./secrets/SecretsPage")),
  "/capacity": lazyPage(() => import("./capacity/CapacityPage")),
};

const root = createRootRoute({ component: Shell });
const route = (path: string, component: RouteComponent) => createRoute({ getParentRoute: () => root, path, component });

export const router = createRouter({
  routeTree: root.addChildren([
    route("/", RunsPage),
    route("/v2", RunsPage),
    route("/v2/overview", OverviewPage),
    route(
      "/v2/users",
      lazyPage(() => import("./users/UsersPage")),
    ),
    ...Object.entries(projectPages).map(([path, page]) => route(`/v2/domain/$domain/project/$project${path}`, page)),
  ]),
  // The default would read an action named 1e5 as a number.
  parseSearch: (search) => Object.fromEntries(new URLSearchParams(search)),
  stringifySearch: queryString,
  // The router would scroll to the top when a parameter changes. The shell does so when the path does.
  scrollRestoration: () => false,
  defaultRemountDeps: ({ params }) => JSON.stringify(params),
  defaultErrorComponent: Broken,
  defaultNotFoundComponent: () => <Empty title="Page not found" />,
});
