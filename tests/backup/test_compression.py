"""Only what can shrink is compressed, and the result is plain gzip."""

import io
import random
import subprocess

from wingbeat.backup.compression import BLOCK, Compressor

NOISE = random.Random(1).randbytes(3 * BLOCK)
TEXT = b"".join(b"row %d of the ledger\n" % number for number in range(150_000))


def compressed(*parts, step):
    stream = Compressor(file := io.BytesIO(), 1)
    for part in parts:
        for start in range(0, len(part), step):
            stream.write(part[start : start + step])
    stream.flush()
    return file.getvalue()


def test_noise_is_stored_as_it_is_and_the_text_around_it_shrinks(starts_processes):
    found = compressed(TEXT, NOISE, TEXT, step=BLOCK)
    assert NOISE[100:30_000] in found and len(found) < len(NOISE) + len(TEXT) // 2
    assert subprocess.run(["gzip", "-d"], input=found, capture_output=True, check=True).stdout == TEXT + NOISE + TEXT


def test_small_files_are_compressed_together():
    assert len(compressed(TEXT, step=100)) < len(TEXT) // 4
