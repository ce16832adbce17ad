"""Whether an earlier result may be used: by a recovery, by its plan, or as a cache hit.

`rule.py` decides, and no other module does. It is pure, and gets these facts:

- `provenance.py`: what the earlier result depended on.
- `present.py`: what those things are now. It compares code with `edits/`, which `code_workers.py` runs in a process.
- `order.py`: whether a call that the new one waited for has run again.
- `effects.py`: what the calls of observed runs have changed outside their own folders.

`recovery.py` asks for tasks and conditions, `trace_reuse.py` for traces, `planning.py` for predicted calls, and
`cache_entries.py` for the cache. The first three ask through `review.py`. `counterparts.py` finds the earlier call,
among `earlier_calls.py`.
`input_digests.py` says which inputs are equal, and `content_keys.py` makes a cache key of that.
"""
