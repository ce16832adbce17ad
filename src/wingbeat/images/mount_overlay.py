"""`mount_overlay.py SCRIPT FOLDER WORK COMMAND...` runs a command whose changes to FOLDER go to WORK/upper.

SCRIPT is the path of machine/system/mount_namespace.py. bubblewrap mounts overlays itself only from version 0.11,
and then syncs the whole disk when it unmounts them. Standard library only.
"""

import os
import runpy
import signal
import sys


def main(seen: str, folder: str, work: str, *command: str) -> None:
    module = runpy.run_path(seen)
    module["enter"](work)
    # By descriptor, because paths may contain the separators of mount options.
    layers = {"lowerdir": folder, "upperdir": f"{work}/upper", "workdir": f"{work}/work"}
    options = [f"{name}=/proc/self/fd/{os.open(path, os.O_RDONLY)}" for name, path in layers.items()]
    options += ["userxattr", "index=off", "volatile"]
    try:
        module["kernel"].mount_new("overlay", folder, ",".join(options))
    except OSError as error:
        sys.exit(f"mounting an overlay: {os.strerror(error.errno or 0)}")
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and the command would inherit that.
        signal.signal(number, signal.SIG_DFL)
    os.execve(command[0], command, {})


if __name__ == "__main__":
    main(*sys.argv[1:])
