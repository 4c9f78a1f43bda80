import pytest

from kvcore.lab.checks import exercise
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import grade
from kvcore.lab.checks.quiz import Question, answers_match, questionnaire

pytestmark = pytest.mark.usefixtures("sample_course")
RIGHT = {"S3": "true-if", "S4": "false", "history": 1}


def grade_with(**change):
    return grade("91a", (RIGHT | change,))


def test_correct_answers_pass():
    assert grade_with()
    assert grade_with(S3=" True-If ", history=2)
    assert grade_with().text == "✓ PASS  91a\n  tried     3 of 3. Each by a command."


@pytest.mark.parametrize(
    ("change", "hint_id"),
    [
        ({"S3": "true"}, "91a.assumes_replication"),
        ({"S3": "false"}, "91a.denies_existence"),
        ({"S4": "true"}, "91a.miscounts"),
        ({"S4": "true-if"}, "91a.1"),
        ({"history": 64}, "91a.wrong_depth"),
        ({"S3": "true", "S4": "true"}, "91a.assumes_replication"),
        ({"S3": "maybe"}, "91a.1"),
        ({"history": "1"}, "91a.quotes"),
        ({"history": "64"}, "91a.quotes"),
    ],
)
def test_each_distractor_has_its_own_hint(change, hint_id):
    result = grade_with(**change)
    assert not result
    assert result.hint_id == hint_id


def test_a_rejection_never_prints_the_right_answer():
    assert "true-if" not in grade_with(S3="true").text


def test_open_placeholders_are_not_attempted():
    result = grade_with(S4=...)
    assert result.status == "NOT ATTEMPTED"
    assert "open      S4" in result.text


def test_unanswered_parts_are_separated_by_semicolons():
    result = grade("91a", ({"S3": ..., "S4": "true-if", "history": ...},))
    assert "open      S3; history" in result.text


def test_reports_missing_keys_and_wrong_type():
    assert "no S4" in grade("91a", ({"S3": "true-if", "history": 1},)).text
    assert "verdicts is a list" in grade("91a", (["true"],)).text


def test_distractors_are_exposed_to_grader():
    task = exercise.get("91a")
    assert [hint for _, hint in task.distractors] == [
        "assumes_replication",
        "denies_existence",
        "miscounts",
    ]


def test_undeclared_hint_key_raises():
    with pytest.raises(AssertionError, match="no hint 'undeclared'"):
        questionnaire(
            "91b",
            kind="config",
            names=("config",),
            hints=("One.", "Two.", "Three."),
            required="a number",
            questions={"a": Question(1, wrong={2: "undeclared"})},
        )


def test_comparison_is_type_sensitive():
    assert answers_match(1, 1)
    assert not answers_match(*(1, True))
    assert not answers_match(*(0, False))
    assert answers_match("A ", "a")
    assert not answers_match("1", 1)


def test_open_student_id_gets_its_own_hint():
    [answer] = right_answers("13c")[0].ordered(exercise.get("13c").names)
    result = grade("13c", (answer | {"student": ...},))
    assert (result.status, result.hint_id) == ("NOT ATTEMPTED", "13c.student")
