"""The role that each RPC needs. An RPC without a rule is refused to everyone."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from wingbeat.auth.principal import ALL_PROJECTS, Principal, Role
from wingbeat.sdk.replay.contract import STEPS_PATH


class Rule(msgspec.Struct, frozen=True):
    role: Role | None = None
    """None: any authenticated caller."""
    fields: tuple[str, ...] = ()
    """Paths in the request to the identifiers whose projects need the role. If none is set, all projects do."""
    filtered: bool = False
    """The request may name no project; the handler then returns only what the caller may see."""
    references: tuple[str, ...] = ()
    """Paths to further identifiers, whose projects need the viewer role."""
    public: bool = False
    everywhere: bool = False
    """The role is needed in all projects, whichever the request names."""

    @property
    def changes(self) -> bool:
        return self.role is not None and self.role > Role.VIEWER

    def targets(self, request: Any) -> list[Any]:
        return [found for path in self.fields for found in _select(request, path)]

    def check(self, principal: Principal, request: Any, operation: str) -> None:
        """Raises Denied."""
        if self.role is None:
            return
        for target in self.targets(request) or [""]:
            project = "" if self.everywhere else project_of(target)
            if (project or not self.filtered) and (self.changes or not _is_builtin(target, operation)):
                principal.require(self.role, project or ALL_PROJECTS, operation)
        for path in self.references:
            for target in _select(request, path):
                if not _is_builtin(target, operation):
                    principal.require(Role.VIEWER, project_of(target), operation)


def _select(message: Any, path: str) -> Iterator[Any]:
    name, _, rest = path.partition(".")
    value = getattr(message, name)
    if isinstance(value, str):
        yield value
    elif not hasattr(value, "DESCRIPTOR"):
        yield from value
    elif message.HasField(name):
        yield from _select(value, rest) if rest else (value,)


def project_of(identifier: Any) -> str:
    if isinstance(identifier, str):
        return identifier
    match identifier.DESCRIPTOR.name:
        case "ProjectIdentifier":
            return str(identifier.name)
        case "ActionIdentifier":
            return str(identifier.run.project)
    return str(identifier.project)


def describe(identifier: Any) -> str:
    """Such as `project/domain/run/action`."""
    if isinstance(identifier, str):
        return identifier
    if identifier.DESCRIPTOR.name == "ActionIdentifier":
        return f"{describe(identifier.run)}/{identifier.name}"
    names = (
        ("domain",) if identifier.DESCRIPTOR.name == "ProjectIdentifier" else ("domain", "task_name", "name", "version")
    )
    return "/".join(filter(None, [project_of(identifier), *(getattr(identifier, name, "") for name in names)]))


def _is_builtin(identifier: Any, operation: str) -> bool:
    """The image builder is a task of the project `system` that every project uses."""
    if project_of(identifier) != "system" or isinstance(identifier, str):
        return False
    if identifier.DESCRIPTOR.name == "TaskIdentifier":
        return identifier.name == "build-image" and operation in ("GetTaskDetails", "CreateRun", "UploadInputs")
    return operation == "ListTasks"


def viewer(*fields: str) -> Rule:
    return Rule(Role.VIEWER, fields)


def filtered(*fields: str) -> Rule:
    return Rule(Role.VIEWER, fields, filtered=True)


def runner(*fields: str, references: tuple[str, ...] = ()) -> Rule:
    return Rule(Role.RUNNER, fields, references=references)


def admin(*fields: str) -> Rule:
    return Rule(Role.ADMIN, fields)


PUBLIC = Rule(public=True)
AUTHENTICATED = Rule()

NEW_RUN = runner("run_id", "project_id", references=("task_id", "trigger_name"))
_RUNS = {
    "GetRunDetails WatchRunDetails ListActions WatchActions": viewer("run_id"),
    "GetActionDetails WatchActionDetails": viewer("action_id"),
    "ListRuns": filtered("project_id", "trigger_name", "task_name", "task_id"),
    "WatchRuns": filtered("project_id", "task_id"),
    "AbortRun": runner("run_id"),
}
_SERVICES = {
    "actions.ActionsService": {
        "Enqueue": runner("action.action_id"),
        "WatchForUpdates": viewer("parent_action_id"),
        "Update Abort Signal": runner("action_id"),
    },
    "app.AppLogsService": {"TailLogs": viewer("app_id", "replica_id.app_id")},
    "app.AppService": {
        "Create Update": runner("app.metadata.id"),
        "Delete": runner("app_id"),
        "Get": filtered("app_id"),
        "List": filtered("project"),
        "Watch": filtered("project", "app_id"),
        "UpdateStatus Lease": admin(),
    },
    "artifact.ArtifactService": {
        "CreateArtifact DeleteArtifact": runner("artifact_id.name"),
        "DeclareArtifact": runner("name"),
        "GetArtifact GetArtifactSchema": viewer("name"),
        "ListArtifacts ListArtifactNames ListArtifactMetadataKeys ListPartitionValues": viewer("project_id"),
    },
    "auth.AuthMetadataService": {"GetOAuth2Metadata GetPublicClientConfig": PUBLIC},
    "auth.IdentityService": {"UserInfo": AUTHENTICATED},
    "cluster.ClusterService": {"SelectCluster": AUTHENTICATED},
    "dataproxy.DataProxyService": {
        "CreateUploadLocation": runner("project"),
        "UploadInputs": NEW_RUN,
        "CreateDownloadLink": viewer("action_attempt_id.action_id", "app_id", "task_id"),
        "GetActionData TailLogs": viewer("action_id"),
    },
    "imagebuilder.ImageService": {"GetImage": AUTHENTICATED},
    "org.DomainService": {"ListDomains GetDomain": AUTHENTICATED, "CreateDomain UpdateDomain DeleteDomain": admin()},
    "project.ProjectService": {
        # A role in this ID is not enough, because the request may name another organization.
        "CreateProject": Rule(Role.ADMIN, ("project.id",), everywhere=True),
        "UpdateProject": admin("project.id"),
        "GetProject": viewer("id"),
        "ListProjects": filtered(),
    },
    "secret.SecretService": {
        "CreateSecret UpdateSecret DeleteSecret": admin("id"),
        "GetSecret": filtered("id"),  # Never the value. Global secrets apply to every project.
        "ListSecrets": filtered("project"),
    },
    "settings.SettingsService": {
        "GetSettings GetSettingsForEdit": viewer("key"),
        "CreateSettings UpdateSettings": admin("key"),
    },
    "task.TaskService": {
        "DeployTask": runner("task_id"),
        "GetTaskDetails": viewer("task_id"),
        "ListTasks": filtered("project_id"),
        "ListVersions": viewer("task_name"),
    },
    "trigger.TriggerService": {
        "DeployTrigger": runner("name"),
        "UpdateTriggers DeleteTriggers": runner("names"),
        "GetTriggerDetails GetTriggerRevisionHistory": viewer("name"),
        "GetTriggerRevisionDetails": viewer("id.name"),
        "ListTriggers": filtered("project_id", "task_id", "task_name"),
    },
    "workflow.QueueService": {
        "EnqueueAction AbortQueuedAction": runner("action_id"),
        "AbortQueuedRun": runner("run_id"),
    },
    "workflow.RunLogsService": {"TailLogs": viewer("action_id")},
    "workflow.RunService": {
        **_RUNS,
        "CreateRun": NEW_RUN,
        "AbortAction SignalEvent": runner("action_id"),
        "GetActionData GetActionDataURIs GetActionLogContext": viewer("action_id"),
        "WatchClusterEvents": viewer("id"),
        "WatchGroups": viewer("project_id"),
    },
    "workflow.StateService": {
        "Put": runner("action_id"),
        "Get": viewer("action_id"),
        "Watch": viewer("parent_action_id"),
    },
    "workflow.TrackedRunService": {
        **_RUNS,
        "CreateRun": runner("run_id", "project_id", references=("task_id",)),
        "ReportActions": runner("run_id"),
    },
    "workflow.TranslatorService": {
        "LiteralsToLaunchFormJson": filtered("action_id", "trigger_id.name"),
        "LaunchFormJsonToLiterals TaskSpecToLaunchFormJson JsonValuesToLiterals": AUTHENTICATED,
    },
}
RPC_RULES = {
    f"/flyteidl2.{service}/{method}": rule
    for service, rules in _SERVICES.items()
    for methods, rule in rules.items()
    for method in methods.split()
}
"""By URL path."""
# The handler requires the viewer role in the project that owns the path.
RPC_RULES |= {f"/wingbeat.StorageService/{method}": filtered() for method in ("Stat", "List")}
# Each of its messages meets the rule of the RPC that it stands for.
RPC_RULES[STEPS_PATH] = AUTHENTICATED
