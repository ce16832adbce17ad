"""Admission and fairness, on one machine and on clusters. No I/O and no clock."""
