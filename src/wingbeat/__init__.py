"""Wingbeat runs Flyte 2 work: engine, control plane and apps in one Python program."""

import sys

from wingbeat._aliases import Importer

__version__ = "0.3.0.dev0"

sys.meta_path.append(Importer())
