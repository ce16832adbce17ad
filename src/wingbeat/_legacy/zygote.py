"""The names that `wingbeat.machine.zygote` had before it was split into `wingbeat.machine.forkserver`."""

from wingbeat.machine.forkserver.child import *  # noqa: F403
from wingbeat.machine.forkserver.output import *  # noqa: F403
from wingbeat.machine.forkserver.sdk import *  # noqa: F403
from wingbeat.machine.forkserver.supervisor import *  # noqa: F403
from wingbeat.machine.system.host import become_subreaper as become_subreaper
