"""Code that exists only for programs written against a release. Nothing else in Wingbeat may import it.

Callers keep the released import paths, which `wingbeat._aliases` forwards here.
"""
