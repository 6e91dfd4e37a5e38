"""Work on a whole state, in steps: snapshots, hashes, copies and searches."""
