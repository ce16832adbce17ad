"""Tasks as custom resources of Kubernetes operators, such as RayJobs. Needs `wingbeat[kubernetes]`."""

from wingbeat.plugins.operators.dask import DASK
from wingbeat.plugins.operators.jobset import JOBSET
from wingbeat.plugins.operators.kinds import Job, Kind
from wingbeat.plugins.operators.kubeflow import MPI, PYTORCH, TENSORFLOW
from wingbeat.plugins.operators.plugin import OperatorPlugin
from wingbeat.plugins.operators.pods import telling
from wingbeat.plugins.operators.ray import RAY
from wingbeat.plugins.operators.spark import SPARK
from wingbeat.plugins.pod import Cluster

KINDS = (RAY, SPARK, DASK, PYTORCH, MPI, TENSORFLOW, JOBSET)


def operator_plugins(cluster: Cluster) -> list[OperatorPlugin]:
    """One for each kind of jobs that is known here."""
    return [OperatorPlugin(kind, cluster) for kind in KINDS]


__all__ = [
    "DASK",
    "JOBSET",
    "KINDS",
    "MPI",
    "PYTORCH",
    "RAY",
    "SPARK",
    "TENSORFLOW",
    "Job",
    "Kind",
    "OperatorPlugin",
    "operator_plugins",
    "telling",
]
