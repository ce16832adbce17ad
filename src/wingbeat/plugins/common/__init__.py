"""What the process, pod, operator and connector plugins share."""
