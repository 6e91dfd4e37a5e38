"""How a call ends: its result, or an exception with its traceback."""
