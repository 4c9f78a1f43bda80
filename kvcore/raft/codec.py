"""The wire format of Raft messages: a CRC-32, then the message as a tagged MessagePack array."""

from zlib import crc32

from kvcore.raft.entry import CodecError, decode_members
from kvcore.raft.messages import AppendEntries, InstallSnapshot, Message
from kvcore.structs import MsgpackCodec

_CRC_BYTES = 4
_CODEC = MsgpackCodec[Message](Message, CodecError)


def encode_message(message: Message) -> bytes:
    """Encode a message with its checksum."""
    body = _CODEC.encode(message)
    return crc32(body).to_bytes(_CRC_BYTES) + body


def decode_message(data: bytes) -> Message:
    """Decode and validate a message from a peer.

    Raises:
        CodecError: The message is corrupt or malformed, or its entries are not contiguous.
    """
    body = data[_CRC_BYTES:]
    if crc32(body).to_bytes(_CRC_BYTES) != data[:_CRC_BYTES]:
        raise CodecError("Raft message has a wrong checksum")

    message = _CODEC.decode(body)
    if not message.sender:
        raise CodecError("Raft message has no sender")
    if isinstance(message, AppendEntries):
        for index, entry in enumerate(message.entries, message.previous_index + 1):
            if entry.index != index or entry.term > message.term:
                raise CodecError(f"entry {entry.index} of term {entry.term} is out of order")
    elif isinstance(message, InstallSnapshot):
        decode_members(message.members)  # fail now, not halfway through the installation
    return message
