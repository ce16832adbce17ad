"""How commands print. The client plugin shares the code."""

import os

from wingbeat.sdk.text.printing import echo as echo
from wingbeat.sdk.text.printing import style as style
from wingbeat.sdk.text.printing import unstyled as unstyled

STDIN = 0


def in_background() -> bool:
    try:
        return os.tcgetpgrp(STDIN) != os.getpgrp()
    except OSError:  # It is not the controlling terminal, so there is no job control.
        return False
