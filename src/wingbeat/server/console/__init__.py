"""The read-only JSON API under /wingbeat/v1: what the web console needs beyond Flyte's RPCs."""
