"""What every machine of a group gets: calls that apply once, events, and checks between members."""
