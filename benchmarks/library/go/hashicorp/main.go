// One member with a counter on hashicorp/raft and its BoltDB log, for benchmarks.library.
package main

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	boltdb "github.com/hashicorp/raft-boltdb/v2"

	. "raftyard.test/peers/counter"
)

// machine is the state machine; a copy of it is its snapshot.
type machine struct{ Counter }

func (c *machine) Apply(entry *raft.Log) any { return c.Add(entry.Data) }

func (c *machine) Snapshot() (raft.FSMSnapshot, error) { return &machine{c.Counter}, nil }

func (c *machine) Restore(source io.ReadCloser) error { return json.NewDecoder(source).Decode(c) }

func (c *machine) Persist(sink raft.SnapshotSink) error {
	Check(json.NewEncoder(sink).Encode(c))
	return sink.Close()
}

func (c *machine) Release() {}

// start returns a member after it has applied the first entry of a leader.
func start(directory string, addresses []string) *raft.Raft {
	Check(os.MkdirAll(directory, 0o700))
	config := raft.DefaultConfig()
	config.LocalID, config.LogLevel = raft.ServerID(addresses[0]), "error"
	config.BatchApplyCh = true // Not the default; it lets concurrent commands share a sync.
	store := Must(boltdb.NewBoltStore(filepath.Join(directory, "raft.db")))
	snapshots := Must(raft.NewFileSnapshotStore(directory, 1, os.Stderr))
	transport := Must(raft.NewTCPTransport(addresses[0], nil, 3, 10*time.Second, os.Stderr))
	var group raft.Configuration
	for _, address := range slices.Sorted(slices.Values(addresses)) {
		server := raft.Server{ID: raft.ServerID(address), Address: raft.ServerAddress(address)}
		group.Servers = append(group.Servers, server)
	}
	Check(raft.BootstrapCluster(config, store, store, snapshots, transport, group))
	cached := Must(raft.NewLogCache(512, store))
	member := Must(raft.NewRaft(config, &machine{}, cached, store, snapshots, transport))
	for member.AppliedIndex() < 2 {
		time.Sleep(5 * time.Millisecond)
	}
	return member
}

func main() {
	member := start(Arguments())
	propose := func(command []byte) error { return member.Apply(command, 0).Error() }
	Serve(propose, func() bool { return member.State() == raft.Leader })
}
