"""Seeded text that a shell, the kubelet or a template might rewrite."""

import random

PIECES = (
    *("$", "$$", "$(HOME)", "$(AWS_REGION)", "$$(PATH)", "${HOME}", "$HOME", "(", ")", "`id`", "'", '"', "\\", "\\n"),
    *("\n", "\r\n", "\t", " ", "%", "%s", "%%", "%j", "{", "}", "{{", "}}", "{0}", ";", "*", "~", "#", "=", ",", "-"),
    *("é", "木", "🦉", "word"),
)


def texts(seed: int, count: int) -> list[str]:
    generator = random.Random(seed)
    return [*PIECES, "pa$$word", "$é", *("".join(generator.choices(PIECES, k=8)) for _ in range(count))]


VARIABLES = {f"TEXT_{number}": text for number, text in enumerate(texts(1, 40))}
ARGUMENTS = texts(2, 40)
INPUTS = [*texts(3, 40), "{{.inputs.text}} {{.runName}}"]
SECRET = "".join(texts(4, 10))
