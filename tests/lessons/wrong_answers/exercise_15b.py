"""Wrong answers to exercise 15b."""

from kvcourse.exercises.lesson15_membership.b_safe_sequences import end_states_by_counting
from tests.support.wrong_answers import WrongAnswer

end_states_trust_survivor = WrongAnswer(
    end_states_by_counting | {"2 two wipes": "waits"}, hint="counts_empty_voters"
)
end_states_fear_rolling_wipe = WrongAnswer(
    end_states_by_counting | {"1 rolling wipe": "waits"}, hint="overlooks_catch_up"
)
end_states_give_up_on_follower = WrongAnswer(
    end_states_by_counting | {"4 long absence": "needs recovery"}, hint="overlooks_snapshot"
)
