"""What all services share: codecs, errors, names, paging and message conversion."""
