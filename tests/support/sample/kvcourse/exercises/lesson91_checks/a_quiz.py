"""91a: a form."""

from kvcore.lab.checks.quiz import Question, questionnaire

CHOICES = ("true", "true-if", "false")

check = questionnaire(
    "91a",
    kind="classification",
    names=("verdicts",),
    hints=("Try each command.", "Look at replicas.", "S3 holds under a condition."),
    questions={
        "S3": Question(
            "true-if",
            wrong={"true": "assumes_replication", "false": "denies_existence"},
            choices=CHOICES,
        ),
        "S4": Question("false", wrong={"true": "miscounts"}, choices=CHOICES),
        "history": Question(1, hint="wrong_depth", accept=lambda each: each in {1, 2}),
    },
    wrong={
        "assumes_replication": "How many replicas?",
        "denies_existence": "It exists.",
        "miscounts": "Count.",
        "wrong_depth": "1?",
    },
    required="whether the claim holds",
    takeaway="Each by a command.",
)
