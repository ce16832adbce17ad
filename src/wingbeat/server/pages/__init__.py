"""Holds the built console in `bundle/`. The modules that were here are in `server.console` and `server.web`."""
