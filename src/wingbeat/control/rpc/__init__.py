"""Code shared by the RPC services: codecs, errors, names, paging and message conversion."""
