"""Expected prediction outcomes for lesson 16."""

from typing import Any

from kvcore.lab.predictions import ExpectedOutcome


def _describe_config(config: dict[str, Any]) -> str:
    """Format a stream's replica count and discard policy."""
    replicas = config["num_replicas"]
    policy = config["discard"]
    return f"{replicas} {'replica' if replicas == 1 else 'replicas'}, discard {policy}"


def _describe_losses(acked: list[str], lost: list[str]) -> str:
    """Describe which acked puts were lost."""
    if not lost:
        return "none"
    return "all" if len(lost) == len(acked) else "those since the last sync"


def _describe_changes(before: dict[str, object], after: dict[str, object]) -> str:
    """Describe which of a batch's two keys changed."""
    changed_count = sum(before[key] != after[key] for key in before)
    return ("neither", "only the first", "both")[changed_count]


OUTCOMES = {
    "16.defaults": ExpectedOutcome("1 replica, discard new", _describe_config),
    "16.failover": ExpectedOutcome(
        "several seconds",
        lambda seconds: "under a second" if seconds < 1 else "several seconds",
    ),
    "16.batch": ExpectedOutcome("neither", _describe_changes),
    "16.killed": ExpectedOutcome("none", _describe_losses),
}
