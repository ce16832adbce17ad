"""Deployed tasks, their triggers, and the scheduler."""
