"""Fault schedules, and the workloads that run during them."""
