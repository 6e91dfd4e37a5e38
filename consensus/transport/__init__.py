"""Transport between members: frames, connections and queues, independent of Raft's rules."""
