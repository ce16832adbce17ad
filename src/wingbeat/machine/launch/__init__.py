"""One launch, from admission to cleanup. Start with the state machine in `lifecycle.py`."""
