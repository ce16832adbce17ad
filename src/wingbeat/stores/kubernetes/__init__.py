"""The Kubernetes store, which keeps TaskActions in etcd as the custom resource of Flyte's executor.

Needs `wingbeat[kubernetes]`, so `wingbeat up` must not import it.
"""

from wingbeat.stores.kubernetes.objects import TASKACTIONS, object_names
from wingbeat.stores.kubernetes.outbox import Receiver
from wingbeat.stores.kubernetes.records import RecordReceiver
from wingbeat.stores.kubernetes.store import KubernetesStore

__all__ = ["TASKACTIONS", "KubernetesStore", "Receiver", "RecordReceiver", "object_names"]
