"""`hooks_loader` for a pod that reaches the storage, and so the hooks, through the bucket proxy."""

from .bucket_proxy import install_in_pod
from .hooks_loader import main

if __name__ == "__main__":
    main(prepare=install_in_pod)
