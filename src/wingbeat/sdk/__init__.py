"""Every use of the Flyte SDK's internals. `internals.py` lists them and probes an environment for them.

This code runs in tasks, apps and clients, where Wingbeat may not be installed, and is imported there under other
package names. So it uses only relative imports, Python 3.10 syntax, the standard library and what `flyte` depends on.
"""
