"""What all kinds of jobs have in common."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pytest

from wingbeat.plugins.operators import DASK, KINDS, RAY, SPARK, Kind
from wingbeat.plugins.operators.plugin import missing
from wingbeat.plugins.pod import PodSettings
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.sdk.runtime.secret_sources import SOURCES_VARIABLE
from wingbeat.server.kubernetes.chart.rbac import JOBS

from .support import SENT, build_all, sent

EXPECTED = Path(__file__).parents[2] / "golden" / "expected" / "operator-missing.txt"


def test_an_operator_that_is_not_there_is_named_with_what_to_do():
    text = "".join(f"{error.code}: {error.message}\n" for error in map(missing, KINDS))
    if os.environ.get("GOLDEN_UPDATE"):
        EXPECTED.write_text(text)
    assert text == EXPECTED.read_text()


def test_the_manifests_give_the_engine_the_right_to_every_kind_of_jobs():
    used = [resource for kind in KINDS for resource in (kind.resource, kind.shared) if resource is not None]
    assert sorted((resource.group, resource.plural) for resource in used) == sorted(
        (group, job) for group, jobs in JOBS.items() for job in jobs
    )


@pytest.mark.parametrize(
    ("kind", "status", "url"),
    [
        (
            RAY,
            {"dashboardURL": "r-head-svc.flyte.svc.cluster.local:8265"},
            "http://r-head-svc.flyte.svc.cluster.local:8265",
        ),
        (SPARK, {"driverInfo": {"webUIAddress": "10.1.2.3:4040"}}, "http://10.1.2.3:4040"),
        (SPARK, {"driverInfo": {"webUIIngressAddress": "https://spark.example.com/a"}}, "https://spark.example.com/a"),
        (DASK, {"clusterName": "r1-a0-0"}, "http://r1-a0-0-scheduler:8787/status"),
    ],
)
def test_a_job_tells_where_its_own_page_is(kind: Kind, status: Any, url: str):
    assert kind.page({}) == ""
    assert kind.page(status).endswith(f": {url}")


@pytest.mark.parametrize("name", SENT)
def test_what_the_sdk_sends_becomes_a_job_whose_pods_can_be_given_secrets(name: str):
    template = sent(name)
    (kind,) = (kind for kind in KINDS if kind.task_type == template.type)
    body, needs, specs = build_all(kind, template)
    for number, spec in enumerate(specs):
        spec["volumes"] = [{"name": f"secret-{number}"}]
    text = json.dumps([body, needs])
    given = [number for number in range(len(specs)) if f"secret-{number}" in text]
    # The first pod of a Ray job only lends its command.
    assert given == list(range(1 if kind.task_type == "ray" else 0, len(specs)))


@pytest.mark.parametrize("name", SENT)
def test_a_job_with_a_secret_masks_its_output_also_without_a_token(name: str):
    template = sent(name)
    (kind,) = (kind for kind in KINDS if kind.task_type == template.type)
    assert "-ISc" not in json.dumps(build_all(kind, template).body)
    template.security_context.secrets.add(key="api-key", env_var="API_KEY")
    body = build_all(kind, template, PodSettings(secrets_webhook=True))[:2]
    assert "-ISc" in json.dumps(body) and SOURCES_VARIABLE in json.dumps(body)


@pytest.mark.parametrize(
    "setting",
    [
        "spark.kubernetes.namespace",
        "spark.kubernetes.namespace=wingbeat,",
        "spark.master",
        "spark.kubernetes.file.upload.path",
        "spark.kubernetes.driver.podTemplateFile",
        "spark.kubernetes.authenticate.driver.oauthTokenFile",
    ],
)
def test_spark_in_a_projects_namespace_cannot_borrow_the_operators_rights(setting: str):
    spec = build_all(SPARK, sent(next(name for name in SENT if sent(name).type == "spark"))).body["spec"]
    SPARK.check_confined(spec)
    spec["sparkConf"][setting] = "any"
    with pytest.raises(PermanentPluginError, match="outside the project"):
        SPARK.check_confined(spec)
