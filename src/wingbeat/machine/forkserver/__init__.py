"""The code of the zygote process; `zygote.py` is its entry point and describes it.

It runs in the task environment's interpreter, under a private package name: use the standard library, relative
imports and Python 3.10 syntax only.
"""
