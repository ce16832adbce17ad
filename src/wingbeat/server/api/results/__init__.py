"""The results table of a task. `index` fills it, with the values of `cells` and the descriptions of `edits`. `table`
reads a page of it, and `filters` parses its conditions."""
