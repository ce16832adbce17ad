"""The harness for tests that run the `wingbeat` and `flyte` commands against a real server."""
