"""What runs in a job, on its node. It starts once per job, so it imports as little as it can."""
