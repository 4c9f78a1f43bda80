"""Exercise 01a: predict how many bytes each put stores."""

from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.quiz import Question, questionnaire

check = questionnaire(
    "01a",
    kind="prediction",
    names=("lengths",),
    hints=(
        "For each command, does the value come from the argument or from the pipe? For the frame, count bytes, not characters.",
        "A non-empty argument takes precedence. Otherwise, every byte of standard input is stored. What exactly does the command before the pipe write?",
        "Count the bytes without the put: real.shell('echo \"hello world\" | wc -c'), and the same with printf. For the frame: len('café'.encode()).",
    ),
    questions={
        "argument": Question(11, wrong={12: "adds_newline_to_argument"}),
        "both": Question(
            11,
            wrong={
                12: "prefers_pipe_to_argument",
                22: "joins_pipe_and_argument",
                23: "joins_pipe_and_argument",
                24: "joins_pipe_and_argument",
            },
        ),
        "pipe": Question(12, wrong={11: "miscounts_echo_newline", 13: "miscounts_echo_newline"}),
        "printf": Question(11, wrong={12: "adds_newline_to_printf"}),
        "empty argument": Question(
            12, wrong={0: "stores_empty_argument", 11: "miscounts_echo_newline"}
        ),
        "frame": Question(
            5,
            wrong={
                4: "counts_characters",
                6: "counts_frame_terminator",
                7: "counts_frame_terminator",
            },
        ),
        "added by": Question(
            "echo",
            wrong={
                "the pipe": "blames_pipe_or_put",
                "nats kv put": "blames_pipe_or_put",
                "wc": "blames_wc",
            },
            choices=("echo", "the pipe", "nats kv put", "wc"),
        ),
    },
    wrong={
        "prefers_pipe_to_argument": "You counted the piped input. In experiment 2, one put received two different strings. Which one was stored?",
        "adds_newline_to_argument": "The shell passes exactly the text between the quotes. Where would an extra byte come from?",
        "joins_pipe_and_argument": "Only one of the two strings is stored. Which one was it in experiment 2?",
        "miscounts_echo_newline": "Run the command before the pipe on its own. Where is the cursor afterward?",
        "adds_newline_to_printf": "printf and echo end their output differently. Pipe each of them into `wc -c`.",
        "stores_empty_argument": 'The CLI treats an empty argument as no argument (its help says "when empty reads STDIN"). What does it store then?',
        "counts_characters": "Send the frame with send_raw, using your number. What does the server reply, and how many bytes is é in UTF-8?",
        "counts_frame_terminator": "With that length, the server waits for more bytes than you sent. Is the frame's final CRLF part of the value? In experiment 4, the length was 11.",
        "blames_pipe_or_put": "The printf command uses the same pipe and the same put. What is different?",
        "blames_wc": "wc only counts its input. The byte diagram also showed twelve bytes, without using wc.",
    },
    takeaway="A put stores exactly the bytes it receives, and echo appends a newline.",
    compare="The length depends on the source of the bytes: the argument, echo, printf or your own frame.",
)


# Solutions, which `reveal` prints.

lengths_counted = solution(
    {
        "argument": 11,
        "both": 11,
        "pipe": 12,
        "printf": 11,
        "empty argument": 12,
        "frame": 5,
        "added by": "echo",
    }
)


# Wrong answers, which test the check.


lengths_eleven_everywhere = wrong_answer(
    {
        "argument": 11,
        "both": 11,
        "pipe": 11,
        "printf": 11,
        "empty argument": 11,
        "frame": 5,
        "added by": "echo",
    },
    hint="miscounts_echo_newline",
)

lengths_twelve_everywhere = wrong_answer(
    {
        "argument": 12,
        "both": 12,
        "pipe": 12,
        "printf": 12,
        "empty argument": 12,
        "frame": 5,
        "added by": "nats kv put",
    },
    hint="adds_newline_to_argument",
)
