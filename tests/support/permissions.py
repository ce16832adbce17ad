"""Makes file modes apply to a child process, even if the tests run as root."""

import os

_OVERRIDES = "-dac_override,-dac_read_search"
OBEY_MODES = ["setpriv", f"--bounding-set={_OVERRIDES}", f"--inh-caps={_OVERRIDES}"] if os.geteuid() == 0 else []
"""A prefix for a command."""
