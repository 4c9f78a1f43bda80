"""Limits on what the server parses at startup. docs/configuration.md states them."""

from kvcore.limits import KIB, MIB

# The totals count every use of an included file or a variable, so doubling can't evade them.
MAX_TOTAL_CHARS = 8 * MIB
MAX_TOTAL_VALUES = 250_000
MAX_INCLUDES = 10_000
MAX_DEPTH = 32  # of blocks, lists, includes and environment variables together
MAX_VALUE_CHARS = 8 * KIB  # of one key, value or flag

MAX_NAME_BYTES = 255  # two names and a host must fit in one line of the route handshake
MAX_ROUTES = 1024
MAX_TAGS = 256
MAX_BCRYPT_COST = 16  # each step doubles the time for which a login blocks the server
MAX_TLS_FILE_BYTES = 4 * MIB
