"""17a: name the fault that each Docker command causes."""

from kvcore.lab.authoring import Question, questionnaire, solution

CHOICES = ("crash", "pause", "partition", "lost disk", "power cut")
_KILL_MISTAKES: dict[object, str] = {
    "power cut": "confuses_kill_with_power_cut",
    "lost disk": "overlooks_volume",
}

check = questionnaire(
    "17a",
    kind="classification",
    names=("faults",),
    hints=(
        "After each command, what is left of the server: its process, its connections, the page cache, its files?",
        "A crash ends the process. A pause stops it but keeps its memory. A partition leaves it running. A power cut also loses the page cache, and a lost disk all files.",
        "The page cache belongs to the host, which keeps running. The files are in the volume, which outlives its container.",
    ),
    questions={
        "n1.kill(), then n1.start()": Question("crash", _KILL_MISTAKES, CHOICES),
        "n1.pause(), then n1.unpause()": Question(
            "pause", {"partition": "confuses_pause_with_partition"}, CHOICES
        ),
        "peers.disconnect(n1)": Question(
            "partition", {"crash": "overlooks_running_process"}, CHOICES
        ),
        "n1.remove(force=True), volume.remove(), then a new container": Question(
            "lost disk", {"crash": "overlooks_removed_volume"}, CHOICES
        ),
        "n1.remove(force=True), then a new container on the same volume": Question(
            "crash", _KILL_MISTAKES, CHOICES
        ),
        "kill all three containers at once, then start them": Question(
            "crash", _KILL_MISTAKES, CHOICES
        ),
    },
    wrong={
        "confuses_kill_with_power_cut": "Whose memory holds the writes that are not yet synced, and does it end with a container?",
        "overlooks_volume": "Where are the server's files, and does this command remove that place?",
        "confuses_pause_with_partition": "Both look the same to the peers. Do the server's own timers still run, and can its clients get replies?",
        "overlooks_running_process": "What status did Docker report for n1 in Experiment 2?",
        "overlooks_removed_volume": "In Experiment 3, where did the new container find its term, vote and log? Does that place still exist?",
    },
    required="the fault that this command causes for the server",
    takeaway="No Docker command loses the page cache, so test power cuts in the simulator.",
)


# Solutions, which `reveal` prints.

faults_by_what_survives = solution(
    {
        "n1.kill(), then n1.start()": "crash",
        "n1.pause(), then n1.unpause()": "pause",
        "peers.disconnect(n1)": "partition",
        "n1.remove(force=True), volume.remove(), then a new container": "lost disk",
        "n1.remove(force=True), then a new container on the same volume": "crash",
        "kill all three containers at once, then start them": "crash",
    }
)
