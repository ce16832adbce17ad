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
import { Shell } from "./shell/Shell";
import { Empty, Failure } from "./ui/states";

const TriggersPage = lazyRouteComponent(() => import("./triggers/TriggersPage"));

/** The SDK prints links to these paths. */
const projectPages: Record<string, RouteComponent> = {
  "": RunsPage,
  "/runs": RunsPage,
  "/runs/$name": RunPage,
  "/tracked-runs": RunsPage,
  "/tracked-runs/$name": RunPage,
  "/tasks": lazyRouteComponent(() => import("./tasks/TasksPage")),
  "/tasks/$name": lazyRouteComponent(() => import("./tasks/TaskPage")),
  "/triggers": TriggersPage,
  "/triggers/$task": TriggersPage,
  "/triggers/$task/$name": TriggersPage,
  "/apps": lazyRouteComponent(() => import("./apps/AppsPage")),
  "/apps/$name": lazyRouteComponent(() => import("./apps/AppPage")),
  "/artifacts": lazyRouteComponent(() => import("./artifacts/ArtifactsPage")),
  "/artifacts/$name": lazyRouteComponent(() => import("./artifacts/ArtifactPage")),
  "/secrets": lazyRouteComponent(() => import("./secrets/SecretsPage")),
  "/capacity": lazyRouteComponent(() => import("./capacity/CapacityPage")),
};

const root = createRootRoute({ component: Shell });
const route = (path: string, component: RouteComponent) => createRoute({ getParentRoute: () => root, path, component });

export const router = createRouter({
  routeTree: root.addChildren([
    route("/", RunsPage),
    route("/v2", RunsPage),
    ...Object.entries(projectPages).map(([path, page]) => route(`/v2/domain/$domain/project/$project${path}`, page)),
  ]),
  // The default would read an action named 1e5 as a number.
  parseSearch: (search) => Object.fromEntries(new URLSearchParams(search)),
  stringifySearch: queryString,
  defaultRemountDeps: ({ params }) => JSON.stringify(params),
  defaultErrorComponent: ({ error }) => <Failure error={error} />,
  defaultNotFoundComponent: () => <Empty title="Page not found" />,
});
