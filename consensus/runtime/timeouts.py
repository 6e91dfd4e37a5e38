"""The timeouts of callers that give none, in seconds. Members and clients share them."""

from typing import Final

PROPOSE_TIMEOUT_S: Final = 7.0
READ_TIMEOUT_S: Final = 7.0
CHANGE_TIMEOUT_S: Final = 7.0

TRIAL_TIMEOUT_S: Final = 300.0
"""Default for the trial of the migrations during a switch."""
