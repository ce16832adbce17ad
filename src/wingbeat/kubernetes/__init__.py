"""A small Kubernetes API client: requests, lists and watches, leader election and Events.

Needs `wingbeat[kubernetes]`, so `wingbeat up` must not import it.
"""

from wingbeat.kubernetes.cache import ObjectCache
from wingbeat.kubernetes.certificates import SharedCertificate
from wingbeat.kubernetes.client import ApiError, Client, Resource, Unreachable
from wingbeat.kubernetes.credentials import Credentials, CredentialsError, load_credentials
from wingbeat.kubernetes.election import FLYTE_LEASE, Election
from wingbeat.kubernetes.recorder import EVENTS, EventRecorder, ObjectReference
from wingbeat.kubernetes.secrets import ClusterSecrets, Scope
from wingbeat.kubernetes.watching import Change, Gone, Page, follow, list_page, list_pages

__all__ = [
    "EVENTS",
    "FLYTE_LEASE",
    "ApiError",
    "Change",
    "Client",
    "ClusterSecrets",
    "Credentials",
    "CredentialsError",
    "Election",
    "EventRecorder",
    "Gone",
    "ObjectCache",
    "ObjectReference",
    "Page",
    "Resource",
    "Scope",
    "SharedCertificate",
    "Unreachable",
    "follow",
    "list_page",
    "list_pages",
    "load_credentials",
]
