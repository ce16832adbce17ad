"""What `run`, `watch` and `why` add to `wingbeat.sdk.following`: their connection, exit code, JSON and next command."""
