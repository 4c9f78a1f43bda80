"""Helpers for lesson 07."""

from kvcore.viz.figure import show
from kvcourse.exercises.lesson07_reads.a_consistency_models import HISTORIES
from kvcourse.exercises.lesson07_reads.histories import PriceCall, history_diagram, history_grid

_EXAMPLE = (
    PriceCall("bo", "put", 12, began=1, ended=7),
    PriceCall("ann", "get", 10, began=2, ended=3),
    PriceCall("ann", "get", 12, began=4.5, ended=6),
)


def show_histories(*, example: bool = False) -> None:
    """Draw the six histories of exercise (a) without their answers, or one solved example."""
    if example:
        show(history_diagram(_EXAMPLE, title="A slow put and two gets"))
    else:
        show(history_grid(HISTORIES, title="Which guarantees hold?"))
