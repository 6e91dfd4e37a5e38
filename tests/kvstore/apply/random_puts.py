"""Random single puts, and changes of their encoding."""

from google.protobuf.message import Message

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from kvstore.pb.fields import varint

FIELDS = ("version", "create_revision", "mod_revision", "value", "lease")
UPDATE = Command(
    txn={
        "compare": [{"key": b"key", "target": pb.Compare.MOD, "mod_revision": 1000}],
        "success": [{"request_put": {"key": b"key", "value": b"value", "lease": -1000}}],
        "failure": [{"request_range": {"key": b"key"}}],
    }
)


def random_command(prng, keys):
    """Mostly single puts; otherwise a command that differs from one in a single field."""

    def rarely(other, usual):
        return other if prng.random() < 0.03 else usual

    key = prng.choice(keys)
    put = pb.PutRequest(
        key=key,
        value=prng.randbytes(prng.choice([0, 1, 200])),
        lease=rarely(404, prng.choice([0, 0, 1, -2])),
        prev_kv=rarely(True, False),
    )
    if prng.random() < 0.5:
        return rarely(Command(delete_range={"key": key}), Command(put=put))
    target = prng.randrange(5)
    field = rarely("version", FIELDS[target])
    compare = pb.Compare(
        key=rarely(keys[0], key),
        range_end=rarely(b"\0", b""),
        target=target,
        result=rarely(7, prng.randrange(4)),
        **{field: b"" if field == "value" else prng.choice([0, 1, 2, -2, 300])},
    )
    get = {"request_range": {"key": rarely(keys[0], key), "keys_only": rarely(True, False)}}
    failure = rarely([get, get], prng.choice([[], [get]]))
    return Command(
        txn={"compare": [compare], "success": [{"request_put": put}], "failure": failure}
    )


def mutated(prng, data):
    """Replace, insert or remove a few bytes, also with those of tags and long numbers."""
    changed = bytearray(data)
    for _ in range(prng.randint(1, 3)):
        at = prng.randrange(len(changed) + 1)
        new = [prng.choice([0, 1, 2, 8, 10, 16, 18, 24, 26, 127, 128, 255, prng.randrange(256)])]
        changed[at : at + prng.randrange(3)] = bytes(new * prng.choice([0, 1, 1, 1, 2, 10]))
    return bytes(changed)


def unusual(prng, message):
    """Encode a message in a valid way that no library would choose.

    Fields are reordered, numbers and lengths are padded, a value follows another that it replaces,
    and there are unknown fields.
    """

    def padded(number):
        encoded = varint(number)
        if len(encoded) > 3 or prng.random() < 0.7:
            return encoded
        return encoded[:-1] + bytes([encoded[-1] | 128, 0])

    def encode(number, value):
        if isinstance(value, int):
            return varint(number << 3) + padded(value)
        if not isinstance(value, bytes):
            value = value.encode() if isinstance(value, str) else unusual(prng, value)
        return varint(number << 3 | 2) + padded(len(value)) + value

    fields = [encode(1000, b"unknown")] if prng.random() < 0.1 else []
    for field, value in message.ListFields():
        if isinstance(value, bytes | int):
            values = [type(value)(), value] if prng.random() < 0.2 else [value]
        else:
            values = [value] if isinstance(value, str | Message) else value
        fields.append(b"".join(encode(field.number, each) for each in values))
    return b"".join(prng.sample(fields, len(fields)))
