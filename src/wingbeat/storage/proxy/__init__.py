"""The bucket proxy: an S3 endpoint in the data process, through which tasks use the bucket with keys of their own.

It translates each request into one of the server's own client, so it serves S3, Google Cloud Storage and Azure alike.
See docs/decisions/0047-bucket-proxy.md.

- `scope.py`: what a key may read and write.
- `keys.py`: how the data process asks the server who holds a key. `signature.py` checks a request against the answer.
- `exchange.py`: one HTTP request and its response. `documents.py` has S3's XML and errors.
- `operations.py`: S3's operations, with `reading.py`, `listing.py`, `multipart.py` and `staged.py`.
"""
