"""The bytes that a member of an aged group writes to its disk in a day."""
