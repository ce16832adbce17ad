"""The HTTP server: listener, request dispatch, health checks and JSON routes."""
