"""What a member decides and checks at its start: engine, addresses, secrets and joining."""
