"""The settings for Kourier. The released manifest builders import them without the Kubernetes dependencies."""


def kourier_settings(address: str) -> dict[str, str]:
    return {
        "extauthz-host": address,
        "extauthz-protocol": "grpc",
        "extauthz-failure-mode-allow": "false",
        # Envoy waits for this much of a body before it asks, which would stall streams. Zero is not allowed.
        "extauthz-max-request-body-bytes": "1",
        "extauthz-pack-as-bytes": "true",
    }
