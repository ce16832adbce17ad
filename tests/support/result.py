"""What a command printed, and its exit code."""

import dataclasses
import re


@dataclasses.dataclass
class Result:
    code: int
    out: str
    err: str

    # The names of `subprocess.CompletedProcess`.
    returncode = property(lambda self: self.code)
    stdout = property(lambda self: self.out)
    stderr = property(lambda self: self.err)

    @property
    def text(self) -> str:
        return self.out + self.err

    @property
    def flat(self) -> str:
        """All words in one line, without the borders and line breaks of tables and boxes."""
        return re.sub(r"[\s│╭╮╰╯─]+", " ", self.text)


def run_name(result: Result) -> str:
    """The name of the run that a command submitted."""
    match = re.search(r"/runs/([a-z0-9-]+)", re.sub(r"[\s│]+", "", result.text))
    assert match, result.text
    return match.group(1)
