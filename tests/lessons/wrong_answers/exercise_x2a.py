"""Wrong answers to exercise x2a."""

from tests.support.wrong_answers import WrongAnswer

election_timeout_no_jitter = WrongAnswer((1.2, 1.2), hint="no_jitter")
election_timeout_little_jitter = WrongAnswer((1.2, 1.23), hint="too_little_jitter")
election_timeout_quick = WrongAnswer((0.06, 0.15), hint="shorter_than_heartbeat")
election_timeout_milliseconds = WrongAnswer((1200, 2400), hint="timeout_too_long")
election_timeout_one_heartbeat = WrongAnswer((0.3, 0.6), hint="no_margin_for_loss")
election_timeout_backwards = WrongAnswer((2.4, 1.2), hint="invalid_range")
election_timeout_infinite = WrongAnswer((1.2, float("inf")), hint="invalid_range")
