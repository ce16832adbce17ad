"""Advice for failed image pulls of tasks and apps. Pure."""

from __future__ import annotations

import re

_SDK_TAG = re.compile(r'image "[^"@]+:[0-9a-f]{32}"')
"""As the kubelet and Knative quote an image that the client had to build. The server's builds are named by digest."""


def with_build_advice(message: str) -> str:
    """A local builder that cannot query the registry assumes that the image exists, and builds nothing."""
    if not _SDK_TAG.search(message):
        return message
    return (
        f"{message.rstrip('.')}. The client may have skipped this image's build. If the server builds images, set "
        "`builder: remote` under `image` in the client's config.yaml; otherwise set `registry` there, and push the "
        "image with flyte.build(image, force=True)"
    )
