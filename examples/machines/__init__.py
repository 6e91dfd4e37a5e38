"""The tutorial's five use cases, each implemented with a built-in state machine."""
