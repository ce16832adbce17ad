"""Seeded trees that a task could leave behind. It uses descriptors, and nothing of Wingbeat."""

import os
import random
import stat

NAMES = ["a", "ü.txt", "with space", "new\nline", "-rf", "outputs.pb", "x" * 255, os.fsdecode(b"\xff\xfe"), "%2F", "*"]
MODES = [0o000, 0o100, 0o200, 0o400, 0o500, 0o644, 0o700, 0o755, 0o777]


def generate(top, seed, outside, depth=None):
    """Fill the folder `top`. Returns what it holds by relative path: bytes, a link's target, `dir` or `special`."""
    rng, made = random.Random(seed), {}
    folder, path = os.open(top, os.O_RDONLY), ""
    depth = rng.choice([3, 30, 1100]) if depth is None else depth
    for level in range(depth):
        names = rng.sample(NAMES, len(NAMES))
        below = names.pop() if depth < 100 or level > depth - 30 else "d"
        for name in names[: rng.randrange(6) if level < 8 or level > depth - 8 else 0]:
            _add(rng, folder, path, name, outside, made)
        os.mkdir(below, dir_fd=folder)
        made[path + below] = "dir"
        folder, parent, path = os.open(below, os.O_RDONLY, dir_fd=folder), folder, f"{path}{below}/"
        os.fchmod(parent, rng.choice(MODES))
        os.close(parent)
    os.close(folder)
    return made


def _add(rng, folder, path, name, outside, made):
    kind = rng.choice(["file", "file", "folder", "link", "pipe", "socket", "hard link"])
    if kind in ("file", "hard link"):
        made[path + name] = content = rng.randbytes(rng.choice([0, 10, 5000]))
        with open(os.open(name, os.O_CREAT | os.O_WRONLY, dir_fd=folder), "wb") as file:
            file.write(content)
        os.utime(name, (0, rng.choice([-5, 0, 1 << 30, 1 << 40])), dir_fd=folder)
        if kind == "hard link":
            os.link(name, twin := name[:200] + "-twin", src_dir_fd=folder, dst_dir_fd=folder)
            made[path + twin] = content
    elif kind == "folder":
        os.mkdir(name, dir_fd=folder)
        os.close(os.open(f"{name}/inner", os.O_CREAT | os.O_WRONLY, dir_fd=folder))
        made |= {path + name: "dir", f"{path}{name}/inner": b""}
    elif kind == "link":
        target = rng.choice([str(outside), f"{outside}/file", "..", ".", name, "missing"])
        os.symlink(target, name, dir_fd=folder)
        made[path + name] = f"-> {target}"
        return
    else:
        os.mknod(name, stat.S_IFIFO if kind == "pipe" else stat.S_IFSOCK, dir_fd=folder)
        made[path + name] = "special"
    os.chmod(name, rng.choice(MODES), dir_fd=folder)
