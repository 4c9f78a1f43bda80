"""Exercise 01c: evaluate the article's claims about the CLI and choose evidence for each."""

from collections.abc import Callable, Mapping

from kvcore.lab.checks.answers import solution
from kvcore.lab.checks.quiz import Question, answers_match, questionnaire

_VERDICTS = ("true", "true-if", "false")
_COMMANDS = tuple("ABCDEF")
_EVIDENCE = "a command whose output would differ if the claim held as written"
_REPLICA_EVIDENCE = ("A", "C")  # `nats kv add` lists any additional replicas.
_VALUE_EVIDENCE = ("D", "E", "F")  # The piped newline would change each of these outputs.


def _make_verdict_question(expected: str, wrong: Mapping[object, str]) -> Question:
    required = "the verdict on this claim, taken literally"
    return Question(expected, wrong=wrong, choices=_VERDICTS, required=required)


def _accept_any_of(commands: tuple[str, ...]) -> Callable[[object], bool]:
    return lambda answer: any(answers_match(answer, command) for command in commands)


check = questionnaire(
    "01c",
    kind="classification",
    names=("verdicts",),
    hints=(
        "Take each claim literally and run its command again. What would the output be if the claim were false?",
        "If a claim fails as written, would a flag make it true? Evidence is a command whose output would differ if the claim held.",
        "One claim holds as written. Two need an extra flag, and one of those also needs more servers. One is false whatever you add.",
    ),
    questions={
        "creates": _make_verdict_question(
            "true", {"true-if": "doubts_bucket_creation", "false": "doubts_bucket_creation"}
        ),
        "replicated": _make_verdict_question(
            "true-if", {"true": "assumes_replicated_by_default", "false": "overlooks_replicas_flag"}
        ),
        "replicated evidence": Question(
            "C",
            wrong={"B": "evidence_omits_replicas", "D": "evidence_omits_replicas"},
            choices=_COMMANDS,
            required=_EVIDENCE,
            hint="evidence_omits_replicas",
            accept=_accept_any_of(_REPLICA_EVIDENCE),
        ),
        "pipe": _make_verdict_question(
            "false", {"true": "prefers_pipe_to_argument", "true-if": "expects_flag_to_read_pipe"}
        ),
        "pipe evidence": Question(
            "F",
            wrong={
                "B": "trusts_put_output",
                "A": "evidence_omits_value",
                "C": "evidence_omits_value",
            },
            choices=_COMMANDS,
            required=_EVIDENCE,
            accept=_accept_any_of(_VALUE_EVIDENCE),
        ),
        "prints": _make_verdict_question(
            "true-if", {"true": "overlooks_header_line", "false": "overlooks_raw_flag"}
        ),
        "prints evidence": Question(
            "D",
            wrong={"E": "evidence_omits_condition", "B": "confuses_put_with_get"},
            choices=_COMMANDS,
            required=_EVIDENCE,
            hint="evidence_omits_condition",
        ),
    },
    wrong={
        "doubts_bucket_creation": "Does the bucket exist after the command? Does the claim say anything more than that?",
        "assumes_replicated_by_default": "How many replicas does the server report for this bucket? You printed the number in experiment 1.",
        "overlooks_replicas_flag": "The server rejected an add with an extra flag and gave the reason. Where would that command succeed?",
        "evidence_omits_replicas": "Would that command's output differ if the bucket had three replicas?",
        "prefers_pipe_to_argument": "How many bytes did the article's command store, and how many does echo write to the pipe?",
        "expects_flag_to_read_pipe": "You may only add to the command. Does any flag make the put read the pipe while it still has its argument?",
        "trusts_put_output": "A put echoes its argument. What did it print for `piped`, and what did it store?",
        "evidence_omits_value": "Does that command show the value, or anything that depends on it?",
        "overlooks_header_line": "Look at the command's entire output, not just the last line.",
        "confuses_put_with_get": "That is what the put printed. The claim is about a get.",
        "overlooks_raw_flag": "One flag makes the command print only hello world.",
        "evidence_omits_condition": "That command prints the same output whether or not the claim holds as written. Which command shows that it needs a condition?",
    },
    takeaway="Each verdict is backed by a command that could have disproved it.",
    compare="Several commands count as evidence: A and C for replication, and D, E and F for the pipe. The best one has outcomes that are easy to tell apart.",
)


# Solutions, which `reveal` prints.

verdicts_by_outcome = solution(
    {
        "creates": "true",
        "replicated": "true-if",
        "replicated evidence": "A",
        "pipe": "false",
        "pipe evidence": "D",
        "prints": "true-if",
        "prints evidence": "D",
    }
)

verdicts_by_experiment = solution(
    {
        "creates": "true",
        "replicated": "true-if",
        "replicated evidence": "C",
        "pipe": "false",
        "pipe evidence": "F",
        "prints": "true-if",
        "prints evidence": "D",
    }
)
