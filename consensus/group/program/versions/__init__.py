"""The active release of Raftyard, and the active version of each machine."""
