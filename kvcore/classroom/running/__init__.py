"""Run one submitted notebook, apart from the grader, and score its answers."""
