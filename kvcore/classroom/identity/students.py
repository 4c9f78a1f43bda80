"""Who a student is, and when two spellings are one name."""

import re
import unicodedata
from collections.abc import Callable, Iterable
from typing import TypeVar

from kvcore.structs import FrozenStruct

# Where a student's ID comes from. The values are stored, and appear in messages.
NAMES = "names"
CANVAS = "Canvas"
ANONYMOUS_CANVAS = "anonymous Canvas"
MOODLE = "Moodle"
IMPORTED = "imported"

NUMBER_COLUMN = "platform_number"
_MAX_ID_CHARACTERS = 55  # in UTF-8, they must fit in a folder's name together with a number
# Canvas drops these from an export with split names, but not from the names of files.
_NAME_SUFFIX = re.compile(r"([js]n?r|junior|senior|i{2,3}|iv|vi?|esq|esquire)?")
_T = TypeVar("_T")


class Student(FrozenStruct):
    """A student or a group.

    Attributes:
        name: The ID, or the name as a platform writes it, in Unicode's composed form.
        number: The platform's number, such as `#101`, or an empty string. Without the `#`, a
            spreadsheet could round or reformat it.
        source: `NAMES`, `IMPORTED`, or a platform.
    """

    name: str
    number: str = ""
    source: str = NAMES

    @property
    def key(self) -> str:
        """What identifies the student: the number if there is one, and otherwise the name."""
        return self.number or f"name:{self.name}"

    @property
    def label(self) -> str:
        """The student's name in messages, and the name of their feedback folder."""
        return f"{clean_id(self.name)} {self.number}" if self.number else clean_id(self.name)

    def is_called(self, text: str) -> bool:
        """Return whether `text` is the student's name, number or label, in any case."""
        names = (self.name, self.label, self.number, self.number[1:])
        # The platforms drop punctuation from the names in a download.
        is_full_name = bool(self.number) and fold_name(text) == fold_name(self.name) != ""
        return is_full_name or text.casefold() in map(str.casefold, names)

    def may_be_spelled(self, name: str) -> bool:
        """Return whether this is the ID, whose leading zeros an imported table may have lost."""
        shorter = name.lstrip("0") if self.source == IMPORTED and name.isdigit() else name
        return fold_id(self.name) in (fold_id(name), fold_id(shorter))


def normalize_name(name: str) -> str:
    """Compose accents, which macOS stores apart from their letters."""
    return unicodedata.normalize("NFC", name)


def clean_id(name: str) -> str:
    """Return an ID that is harmless in a CSV file and as the name of a folder."""
    name = name[:_MAX_ID_CHARACTERS]
    return re.sub(r'^\W|[\x00-\x1f\x7f-\x9f=;"/\\:*?<>|]|[. ]$', "_", name) or "_"


def fold_id(name: str) -> str:
    """Return what remains of an ID as a folder on a file system that ignores case."""
    return clean_id(name).casefold()


def fold_name(name: str) -> str:
    """Return a name's letters and digits, which both platforms keep in their file names."""
    return re.sub(r"[\W_]", "", name.casefold())


def is_same_name(first: str, second: str) -> bool:
    """Return whether two names differ at most in case, punctuation and a suffix such as "Jr."."""
    shorter, longer = sorted(map(fold_name, (first, second)), key=len)
    return longer.startswith(shorter) and bool(_NAME_SUFFIX.fullmatch(longer[len(shorter) :]))


def group_by(items: Iterable[_T], key: Callable[[_T], str]) -> dict[str, list[_T]]:
    """Group items that need not be sorted."""
    groups: dict[str, list[_T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups
