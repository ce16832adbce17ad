"""Compiles the sources on its input to its output. It executes none of them, and writes no file.

Standard library only, Python 3.10 syntax: it runs on the Python that an environment is based on.
"""

import marshal
import os
import resource
import signal
import struct
import sys
from importlib.util import MAGIC_NUMBER

NICE = 10
LENGTH = struct.Struct("<I")
_MEMORY = 2 << 30
_CPU_SECONDS = 60


def main() -> None:
    """A request is a file name and a source, each after its length. The response is the magic number and the code,
    after their length, which is 0 for a source that does not compile."""
    if "--urgent" not in sys.argv:
        os.nice(NICE)
    if sys.platform == "linux":
        resource.setrlimit(resource.RLIMIT_AS, (_MEMORY, _MEMORY))
    requests, responses = sys.stdin.buffer, sys.stdout.buffer
    while header := requests.read(LENGTH.size):
        name = requests.read(*LENGTH.unpack(header)).decode(errors="replace")
        source = requests.read(*LENGTH.unpack(requests.read(LENGTH.size)))
        signal.setitimer(signal.ITIMER_VIRTUAL, _CPU_SECONDS)
        try:
            code = MAGIC_NUMBER + marshal.dumps(compile(source, name, "exec", dont_inherit=True))
        except Exception:
            code = b""
        responses.write(LENGTH.pack(len(code)) + code)
        responses.flush()


if __name__ == "__main__":
    main()
