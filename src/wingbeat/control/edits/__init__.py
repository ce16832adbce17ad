"""Which tasks the edits between two code bundles can affect. Pure: it parses the code, and never imports it."""
