"""The exercise framework: run a learner's answer, and explain the verdict."""
