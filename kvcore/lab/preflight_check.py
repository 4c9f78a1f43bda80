"""Check that this machine is ready for the course."""

from kvcore.doctor import NOTEBOOK_CHECKS, Finding
from kvcore.lab import progress_file
from kvcore.lab.checks.feedback import print_message
from kvcore.lessons import HANDOUT_LIST
from kvcore.viz.figure import has_widgets


def preflight() -> None:
    """Print one line if the lessons can run here, and otherwise each problem with its fix.

    `kvcore doctor` prints the full report, which includes optional programs.

    Example:
        >>> preflight()
    """
    findings = [finding for check in NOTEBOOK_CHECKS for finding in check()]
    if not has_widgets():
        advice = "unavailable here, so the player shows a still image"
        findings.append(Finding("WARN", "widgets", advice))
    is_validation = progress_file.path() is None  # nbval runs the originals, and saves nothing
    if (progress_file.NOTEBOOK_FOLDER / HANDOUT_LIST).exists() and not is_validation:
        advice = "these are the originals, which show all results; `kvcore lab` opens your copies"
        findings.append(Finding("WARN", "lessons", advice))
    for finding in findings:
        if finding.verdict != "PASS":
            print_message(str(finding))
    is_ready = all(finding.verdict != "FAIL" for finding in findings)
    print_message("Ready for the course." if is_ready else "Fix the lines marked FAIL first.")
