"""Email and webhook notifications about finished runs."""
