"""The CPU time that a changed record class costs a member and the check."""
