"""Commands that a member cannot apply: the members' vote about them, and skipping them."""
