"""Record the hashes of the course's files at a release, so that later releases recognize them."""

from kvcore.lesson_copies import hash_content
from kvcore.lessons import COURSE, list_learner_files
from kvcore.released_hashes import HASH_CHARACTERS, RELEASED_HASHES

if __name__ == "__main__":
    hashes = {hash_content(path.read_bytes()) for path in list_learner_files(COURSE)}
    lines = RELEASED_HASHES.read_text("ascii").splitlines()
    if new := {it[:HASH_CHARACTERS] for it in hashes} - set(" ".join(lines).split()):
        RELEASED_HASHES.write_text("\n".join([*lines, " ".join(sorted(new)), ""]), "ascii")
