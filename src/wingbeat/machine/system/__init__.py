"""The operating system: processes, cgroups, GPUs and namespaces. Zygotes import this file, so keep it empty."""
