"""Tasks to debug. As a script, it runs `wingbeat ARGUMENTS` on a pseudo-terminal, and types COMMANDS at its prompts:

python debugged.py 'COMMAND;COMMAND' ARGUMENTS
"""

import os
import pty
import sys

from contract import plain


@plain.task
def halve(n: int) -> int:
    breakpoint()
    return n // 2


@plain.task
async def main(n: int) -> float:
    half = await halve.aio(n)
    return n / half


def type_at_prompts(commands: list[str], arguments: list[str]) -> None:
    written = bytearray()

    def read(terminal: int) -> bytes:
        written.extend(data := os.read(terminal, 4096))
        if written.endswith(b"(Pdb) "):
            os.write(terminal, f"{commands.pop(0) if commands else 'quit'}\n".encode())
        return data

    pty.spawn([sys.executable, "-m", "wingbeat.cli", *arguments], read)


if __name__ == "__main__":
    type_at_prompts(sys.argv[1].split(";"), sys.argv[2:])
