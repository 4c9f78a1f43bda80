"""Wrong answers to exercise b2a."""

from functools import partial

from kvcourse.exercises.build2_log.a_append_and_replay import LogLengthPrefix
from tests.support.wrong_answers import edit_solution, wrong_answer

edit = partial(edit_solution, "b2a")
WRITE = "self.file.write(len(record).to_bytes(4) + record)"

LogOmitsLastRecord = edit("reads_from_memory", "return records", "return records[:-1]")
LogWritesTwice = edit("duplicates_records", WRITE, f"{WRITE}; {WRITE}")


@wrong_answer(hint="uses_separator")
class LogNewlineSeparated(LogLengthPrefix):
    def records(self):
        return self.file.read().split(b"\n")[:-1]

    def append(self, record):
        self.file.write(record + b"\n")


@wrong_answer(hint="length_field_too_short")
class LogOneByteLengthPrefix(LogLengthPrefix):
    def records(self):
        data, offset, records = self.file.read(), 0, []
        while offset < len(data):
            records.append(data[offset + 1 : offset + 1 + data[offset]])
            offset += 1 + data[offset]
        return records

    def append(self, record):
        self.file.write(bytes([len(record) % 256]) + record)


@wrong_answer(hint="length_field_too_short")
class LogTwoByteLengthPrefix(LogLengthPrefix):
    def records(self):
        data, offset, records = self.file.read(), 0, []
        while offset < len(data):
            end = offset + 2 + int.from_bytes(data[offset : offset + 2])
            records.append(data[offset + 2 : end])
            offset = end
        return records

    def append(self, record):
        self.file.write((len(record) % 65536).to_bytes(2) + record)


@wrong_answer(hint="reads_from_memory")
class LogReadsFromMemory(LogLengthPrefix):
    def __init__(self, file):
        self.file, self.all = file, []

    def records(self):
        return self.all

    def append(self, record):
        self.all.append(record)
        super().append(record)


@wrong_answer(hint="merges_records")
class LogOmitsLengthPrefix(LogLengthPrefix):
    def records(self):
        return [self.file.read()] if self.file.read() else []

    def append(self, record):
        self.file.write(record)


@wrong_answer(hint="duplicates_records")
class LogDuplicatesRecordsAtStartup(LogLengthPrefix):
    def __init__(self, file):
        super().__init__(file)
        for record in super().records():
            self.append(record)


@wrong_answer(hint="wrong_record_bounds")
class LogReturnsPrefixWithRecord(LogLengthPrefix):
    def records(self):
        return [len(record).to_bytes(4) + record for record in super().records()]


@wrong_answer(hint="records_not_returned")
class LogMissingReturn(LogLengthPrefix):
    def records(self):
        self.recovered = super().records()


@wrong_answer(hint="returns_text")
class LogReturnsText(LogLengthPrefix):
    def records(self):
        return [record.decode("latin-1") for record in super().records()]


@wrong_answer(hint="returns_text")
class LogReturnsMemoryviews(LogLengthPrefix):
    def records(self):
        return map(memoryview, super().records())


@wrong_answer(hint="loses_final_record")
class LogStripsZeros(LogLengthPrefix):
    def __init__(self, file):
        file.truncate(len(file.read().rstrip(b"\0")))
        super().__init__(file)


@wrong_answer(hint="loses_final_record")
class LogLongSeparator(LogLengthPrefix):
    def records(self):
        return self.file.read().split(b"<END>")[:-1]

    def append(self, record):
        self.file.write(record + b"<END>")
