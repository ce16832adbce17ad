"""Code shared by the process, pod, operator and connector plugins."""
