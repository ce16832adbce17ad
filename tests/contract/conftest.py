"""The back ends of the attempt contract. To add one, write a fixture that yields a server, and list it in BACK_ENDS."""

import contextlib
import json
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.storage.s3_server import BUCKET, S3, find_server
from tests.support.podman import podman_store
from tests.support.server import Server
from tests.support.waiting import until

from .programs.texts import SECRET

SLOW, NODE = pytest.mark.slow, pytest.mark.node
BACK_ENDS = {
    # name: (fixture, whether tasks are reusable, marks)
    "Host": ("host", False, []),
    "Reusable worker": ("host", True, [SLOW]),
    "Sandbox": ("sandbox", False, [SLOW, pytest.mark.needs("sandboxes")]),
    "Podman": ("podman", False, [pytest.mark.podman]),
    "Apptainer": ("apptainer", False, [SLOW, pytest.mark.apptainer]),
    "Reusable Apptainer": ("apptainer", True, [SLOW, pytest.mark.apptainer]),
    "Pod": ("pod", False, [NODE]),
    "Reusable pod": ("pod", True, [NODE]),
    "Slurm job": ("slurm", False, [SLOW, pytest.mark.slurm]),
    "Reusable Slurm job": ("slurm", True, [SLOW, pytest.mark.slurm]),
}
ON_BUCKETS = {
    # Above, pods have a bucket and all others a folder.
    "Host on a bucket": ("host_on_bucket", False, [SLOW]),
    "Reusable worker on a bucket": ("host_on_bucket", True, [SLOW]),
    "Sandbox on a bucket": ("sandbox_on_bucket", False, [SLOW, pytest.mark.needs("sandboxes")]),
    "Podman on a bucket": ("podman_on_bucket", False, [pytest.mark.podman]),
    "Apptainer on a bucket": ("apptainer_on_bucket", False, [SLOW, pytest.mark.apptainer]),
    "Slurm job on a bucket": ("slurm_on_bucket", False, [SLOW, pytest.mark.slurm]),
    "Reusable Slurm job on a bucket": ("slurm_on_bucket", True, [SLOW, pytest.mark.slurm]),
}
QUEUES = {"one": "1", "another": "1", "low": "0", "high": "0:10", "backlog": "0", "urgent": "0:10", "customer/*": "1"}
LIMITS = {"queues": ",".join(f"{name}={value}" for name, value in QUEUES.items()), "queue_rates": "metered=1/s"}
"""The settings for test_limits.py."""
LIMIT_OPTIONS = [f"--{name.replace('_', '-')}={value}" for name, value in LIMITS.items()]
NO_METADATA = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_METADATA_ENDPOINT": "http://127.0.0.1:9"}


@dataclass
class BackEnd:
    name: str
    server: Server
    reusable: bool

    def run(self, task, *args, options=()):
        mode = {"CONTRACT_REUSABLE": "1" if self.reusable else ""}
        done = self.server.go("contract", task, *args, options=options, timeout=500, **mode)
        assert done["phase"] == "SUCCEEDED", done["root"]
        return done["outputs"][0]

    def start(self, program, task):
        return self.server.start(program, task, CONTRACT_REUSABLE="1" * self.reusable)

    def skip_without_memory_limits(self):
        if hasattr(self.server, "cluster"):
            self.server.cluster.skip_without_memory_limits()

    def interrupt(self, run):
        """End the launch of the run's root action, a task of the environment `shipping`, whose children have ended."""
        server = self.server
        if hasattr(server, "api"):
            selector = "wingbeat.dev/environment%3Dshipping" if self.reusable else f"run%3D{run},action%3Da0"
            pods = f"/api/v1/namespaces/{server.namespace}/pods"
            for pod in json.loads(server.api.request("GET", f"{pods}?labelSelector={selector}"))["items"]:
                server.api.request("DELETE", f"{pods}/{pod['metadata']['name']}?gracePeriodSeconds=1")
        elif hasattr(server, "cluster"):
            server.cluster.shell("scancel --signal=KILL --user=user1")
        else:
            server.stop(check=True)
            server.up()


@pytest.fixture(scope="session", params=[pytest.param(name, marks=each[2]) for name, each in BACK_ENDS.items()])
def back_end(request, starts_processes):
    fixture, reusable, _ = BACK_ENDS[request.param]
    return BackEnd(request.param, request.getfixturevalue(fixture), reusable)


@pytest.fixture(params=[pytest.param(name, marks=each[2]) for name, each in (BACK_ENDS | ON_BUCKETS).items()])
def with_storage(request, starts_processes):
    """Each back end, once for each kind of storage."""
    fixture, reusable, _ = (BACK_ENDS | ON_BUCKETS)[request.param]
    return BackEnd(request.param, request.getfixturevalue(fixture), reusable)


def new_server(tmp_path_factory, *options):
    root = tmp_path_factory.mktemp("contract")
    server = Server(root / "data", root / "home", *options)
    server.programs = Path(__file__).with_name("programs")
    return server


def with_secret(server):
    server.flyte("create", "secret", "text", f"--value={SECRET}")
    return server


@contextlib.contextmanager
def running(server):
    server.up()
    try:
        yield with_secret(server)
    finally:
        server.stop()


@pytest.fixture(scope="session")
def host(tmp_path_factory):
    with running(new_server(tmp_path_factory, "--containers", "sandbox", *LIMIT_OPTIONS)) as server:
        yield server


@pytest.fixture(scope="session")
def sandbox(tmp_path_factory):
    with running(new_server(tmp_path_factory, "--isolation", "sandbox", "--containers", "sandbox")) as server:
        yield server


@pytest.fixture(scope="session")
def podman_variables(tmp_path_factory):
    """Those of a store that has the tasks' image."""
    from tests.conformance.cluster import image_archive

    with podman_store() as variables:
        new_server(tmp_path_factory).run("podman", "load", "-q", "--input", image_archive(), timeout=300, **variables)
        yield variables


@pytest.fixture(scope="session")
def podman(tmp_path_factory, podman_variables):
    server = new_server(tmp_path_factory, "--images", "podman", "--containers", "podman")
    server.env |= podman_variables
    with running(server):
        yield server


@contextlib.contextmanager
def on_bucket(tmp_path_factory, *options, prepare=lambda server: server, **variables):
    server = prepare(new_server(tmp_path_factory, "--storage", f"s3://{BUCKET}/contract", *options))
    s3 = S3(server.home)
    server.env |= s3.variables | NO_METADATA | variables
    with contextlib.ExitStack() as stack:
        stack.callback(s3.stop)
        s3.start(find_server())
        yield stack.enter_context(running(server))


@pytest.fixture(scope="session")
def host_on_bucket(tmp_path_factory):
    with on_bucket(tmp_path_factory, "--containers", "sandbox") as server:
        yield server


@pytest.fixture(scope="session")
def sandbox_on_bucket(tmp_path_factory):
    with on_bucket(tmp_path_factory, "--isolation", "sandbox", "--containers", "sandbox") as server:
        yield server


@pytest.fixture(scope="session")
def podman_on_bucket(tmp_path_factory, podman_variables):
    with on_bucket(tmp_path_factory, "--images", "podman", "--containers", "podman", **podman_variables) as server:
        yield server


@pytest.fixture(scope="session")
def apptainer(tmp_path_factory):
    from tests.support.apptainer import equip, registry

    server = equip(new_server(tmp_path_factory, "--images", "apptainer"))
    with registry(tmp_path_factory.mktemp("registry")) as images, running(server):
        server.env["CONTRACT_IMAGE"] = f"{images.address}/frames:1"
        yield server


@pytest.fixture(scope="session")
def apptainer_on_bucket(tmp_path_factory):
    from tests.support.apptainer import equip, registry

    with (
        registry(tmp_path_factory.mktemp("registry")) as images,
        on_bucket(tmp_path_factory, "--images", "apptainer", prepare=equip) as server,
    ):
        server.env["CONTRACT_IMAGE"] = f"{images.address}/frames:1"
        yield server


@pytest.fixture(scope="session")
def pod(tmp_path_factory):
    from tests.guides.installed import installed, load_task_images

    with installed(tmp_path_factory.mktemp("installed"), settings=LIMITS | {"pending_pods": 2}) as server:
        server.programs = Path(__file__).with_name("programs")
        load_task_images(server)
        yield with_secret(server)


@pytest.fixture(scope="session")
def one_namespace(tmp_path_factory):
    """`serve` beside a node, for tests that need its files or an image that runs as root. It excludes `pod`."""
    from tests.conformance.cluster import serving

    server = new_server(tmp_path_factory)
    server.shared = tmp_path_factory.mktemp("shared")
    with serving(server, server.shared):
        yield server


@pytest.fixture(scope="session")
def slurm_cluster():
    from tests.slurm.cluster import Cluster

    with Cluster() as cluster:
        yield cluster


def login_server(cluster, **more):
    """Every task of the programs requests resources, so parents are jobs too."""
    from tests.slurm.cluster import LoginServer

    settings = {"slurm_queues": {"cpu": "--partition=main"}, "slurm_default_queue": "cpu", "containers": "sandbox"}
    return LoginServer(cluster, settings | more, Path(__file__).with_name("programs"))


@pytest.fixture(scope="session")
def slurm(slurm_cluster):
    """The QOS `small` takes four jobs, and runs two."""
    queues = dict.fromkeys(("one", "another", "low", "high", "customer", "metered"), "--partition=scavenger")
    queues |= dict.fromkeys(("backlog", "urgent"), "--partition=scavenger --qos=small") | {"cpu": "--partition=main"}
    with running(login_server(slurm_cluster, slurm_queues=queues, **LIMITS)) as server:
        yield server


@pytest.fixture(scope="session")
def slurm_on_bucket(slurm_cluster):
    """MinIO runs on the head node, and ends with it. The server has other ports than that of `slurm`."""
    cluster, endpoint, key, secret = slurm_cluster, "http://head:9000", "KEYOFTESTS", "secret-of-tests"
    shutil.copy(find_server(), cluster.software / "minio")
    cluster.shell(
        f"mkdir -p /var/tmp/s3/{BUCKET}; MINIO_ROOT_USER={key} MINIO_ROOT_PASSWORD={secret} MINIO_BROWSER=off "
        "MINIO_UPDATE=off setsid -f /mnt/minio server --quiet --address :9000 /var/tmp/s3 &>/var/tmp/s3.log",
        "head",
    )
    probe = f"from urllib.request import urlopen; print('status', urlopen('{endpoint}/minio/health/cluster').status)"
    until(
        lambda: "status 200" in cluster.shell(f'/mnt/venv/bin/python -c "{probe}"', check=False),
        60,
        cluster.outside("/var/tmp/s3.log", "head").read_text,
        interval=0.5,
    )
    server = login_server(cluster, storage=f"s3://{BUCKET}/contract", port=18090)
    server.variables |= NO_METADATA | {
        "FLYTE_AWS_ENDPOINT": endpoint,
        "FLYTE_AWS_ACCESS_KEY_ID": key,
        "FLYTE_AWS_SECRET_ACCESS_KEY": secret,
        "AWS_REGION": "us-east-1",
    }
    with running(server):
        yield server
