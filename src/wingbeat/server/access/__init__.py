"""Authentication and authorization of HTTP requests, for `--auth`."""
