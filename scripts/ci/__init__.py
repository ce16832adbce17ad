"""`.ci/run`. It uses only the standard library, because it runs before the virtual environment exists."""
