"""Limits on the input of the `kvcore` commands. `docs/server.md` lists them for users."""

from kvcore.limits import MAX_PENDING_OUTPUT_BYTES, MIB

MAX_URLS = 64  # in one list of servers
MAX_LOCATION_CHARACTERS = 16_384  # of such a list, or of a backup's path
MAX_PORT = 65_535
MAX_ANSWER_BYTES = 1024  # read from the reply to a prompt
MAX_ERROR_CHARACTERS = 2000  # of an error message, which may quote an argument
MAX_ERROR_WORD_CHARACTERS = 300

MAX_VALUE_BYTES = MAX_PENDING_OUTPUT_BYTES  # the highest `max_payload` of a server
# A value in base64 is a third larger. The rest covers its key and headers, escaped as JSON.
MAX_ENCODED_MESSAGE_BYTES = 2 * MAX_VALUE_BYTES  # a server's reply, or a line of a backup
MAX_BACKUP_FIELDS_BYTES = 8 * MIB  # settings or headers, even if JSON escapes grow them sixfold
MAX_COPIED_REVISIONS = 10**12  # a copy writes even the deleted ones; this many would take years

MAX_SIM_FAULTS = 100
MAX_SIM_FAULT_CHARACTERS = 200
MAX_SIM_SECONDS = 120  # of virtual time; each takes about a second of CPU time
MAX_NOTEBOOK_SECONDS = 86_400  # `kvcore grade --time-limit`
MAX_SHEET_VERSIONS = 100  # `kvcore questions`
MAX_QUESTIONS_PER_LESSON = 10
