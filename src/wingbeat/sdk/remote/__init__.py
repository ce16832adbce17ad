"""What both clients and tasks need to read a run: Wingbeat's routes, their errors, and the outputs of a failed run."""
