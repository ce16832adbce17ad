"""A command on a pseudo-terminal that shows a debugger's prompt."""

import os
import re

from .terminal import Terminal


class Prompt(Terminal):
    @property
    def run(self) -> str:
        """The first that the command has followed."""
        return re.search(r"Run ([\w-]+): http", self.text)[1]

    def prompt(self, seconds: float = 40) -> str:
        return self.until(lambda text: text.endswith("(Pdb)"), seconds)

    def ask(self, command: str, until: str = "(Pdb)") -> str:
        """What is printed between the command and the next prompt."""
        start = len(self.text)
        self.type(command if command == "\x04" else f"{command}\r")
        text = self.until(lambda text: text[start:].endswith(f"\n{until}"), 30)
        return text[start:].partition("\n")[2].removesuffix(until).strip()

    def hang_up(self) -> None:
        """As closing the window does."""
        with open(os.devnull) as nothing:
            os.dup2(nothing.fileno(), self._ours)
