"""Reusable environments on Kubernetes: long-lived worker pods that each run many actions."""

from wingbeat.logs.shared import SharedLines, log_number
from wingbeat.plugins.shared_pods.plugin import SharedPodPlugin

__all__ = ["SharedLines", "SharedPodPlugin", "log_number"]
