"""Records what a task's process tree reads, lists, changes and connects to, also in native code and subprocesses.

An observer process traces the tree with ptrace, and a seccomp filter stops it only at the calls of `syscalls.py`. A
signal cannot interrupt such a stop, as it can a seccomp notification. `usage.py` makes the record, whose fields are in
`resources/observation.py`. Standard library only, because the zygote loads it.
"""
