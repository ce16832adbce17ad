"""The worker of reusable environments. Pods get only the modules that `worker.py` lists, so import no others."""
