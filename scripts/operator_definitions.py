"""The CRDs of the operators that tasks may need, for the API server of tests. None is kept in this repository.

They are read from the folder that `WINGBEAT_OPERATOR_CRDS` names (NAME.yaml or NAME.yaml.gz). Without that setting
they are downloaded from each operator's release tag and cached. Dask publishes its CRD in a wheel, which is used
unless the folder has the file.

    python scripts/operator_definitions.py     # print their paths, downloading what is missing
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

from kubernetes_server import ApiServer
from published_manifests import Manifest, in_folder, read
from tool_cache import NOT_RUN, CannotBuild, wheel_file

SETTING = "WINGBEAT_OPERATOR_CRDS"
RELEASES = "https://raw.githubusercontent.com"
FILES = {
    "ray-project/kuberay/v1.5.1/ray-operator/config/crd/bases/ray.io_rayjobs.yaml": (
        "7825ddddb04eb775d6cf6c2fd4ad4d8eeff3cb7122dac95218ca1525fd85c91f"
    ),
    "ray-project/kuberay/v1.5.1/ray-operator/config/crd/bases/ray.io_rayclusters.yaml": (
        "9b5ada939fdfd0edb5a6cf48f24a63bd792254c264967dd0930155a3941c2557"
    ),
    "kubeflow/spark-operator/v2.3.0/config/crd/bases/sparkoperator.k8s.io_sparkapplications.yaml": (
        "50d3eeb2d5a58e162ed06e9a6d849227ed3522b0887a51b705dc1af8a0d53371"
    ),
    "kubeflow/trainer/v1.9.3/manifests/base/crds/kubeflow.org_pytorchjobs.yaml": (
        "eb80e57a984cdc7ceefaaf3fc561e21b673c30cbb58589f2389528d2b2760d22"
    ),
    "kubeflow/trainer/v1.9.3/manifests/base/crds/kubeflow.org_mpijobs.yaml": (
        "477375d6759b1e173f3ac546ce8ee59ee3491ccb71cfa1df85243c29640870bf"
    ),
    "kubeflow/trainer/v1.9.3/manifests/base/crds/kubeflow.org_tfjobs.yaml": (
        "1fea6d2d9d3fec4697db322d4490be67b0d616478f42566e4c48ae865130a8c8"
    ),
    "kubernetes-sigs/jobset/v0.11.0/config/components/crd/bases/jobset.x-k8s.io_jobsets.yaml": (
        "2217e8cdd9fc17d358ab3aaa41ce1ac67a03b13ddcbd0a4e9dfaecb64638b6ed"
    ),
}
"""Paths below `RELEASES`, with their SHA-256."""
DASK = "dask-kubernetes==2026.3.0 --hash=sha256:5cf138e03cb1851063b82b74e9fd4679251238e3867fcae1e3682aada6410728"
DASK_FILE = "dask_kubernetes/operator/deployment/helm/dask-kubernetes-operator/crds/daskjob.yaml"


def paths() -> list[Path]:
    """Of all definitions, fetched where they are not there yet. Raises CannotBuild."""
    manifests = [Manifest(SETTING, Path(file).name, f"{RELEASES}/{file}", sha256) for file, sha256 in FILES.items()]
    return [*map(Manifest.locate, manifests), in_folder(SETTING, Path(DASK_FILE).name) or wheel_file(DASK, DASK_FILE)]


def define(server: ApiServer) -> None:
    """Have the API server know them all, each in the version that is stored. Raises CannotBuild."""
    definitions: list[Any] = []
    for path in paths():
        definition = read(path)
        versions = definition["spec"]["versions"]
        definition["spec"]["versions"] = [version for version in versions if version["storage"]]
        definitions.append(definition)
    server.define(*definitions)


def main() -> int:
    try:
        for path in paths():
            print(path)
    except CannotBuild as error:
        print(error)
        return NOT_RUN
    return 0


if __name__ == "__main__":
    sys.exit(main())
