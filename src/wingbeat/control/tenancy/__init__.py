"""Projects, with their secrets and stored settings."""
