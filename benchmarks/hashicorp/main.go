// One member with a counter on hashicorp/raft and its BoltDB log, for benchmarks.library.
//
// Usage: hashicorp DIRECTORY OWN_ADDRESS OTHER_ADDRESS...
//
// It answers one JSON request per line, as benchmarks/library/member.py does. Callers are goroutines.
package main

import (
	"encoding/json"
	"io"
	"log"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	boltdb "github.com/hashicorp/raft-boltdb/v2"
)

type add struct{ Amount int64 }

// counter is the state machine; a copy of it is its snapshot.
type counter struct{ Value int64 }

func (c *counter) Apply(entry *raft.Log) any {
	var command add
	check(json.Unmarshal(entry.Data, &command))
	c.Value += command.Amount
	return c.Value
}

func (c *counter) Snapshot() (raft.FSMSnapshot, error) { return &counter{c.Value}, nil }

func (c *counter) Restore(source io.ReadCloser) error { return json.NewDecoder(source).Decode(c) }

func (c *counter) Persist(sink raft.SnapshotSink) error {
	check(json.NewEncoder(sink).Encode(c))
	return sink.Close()
}

func (c *counter) Release() {}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// start returns a member after it has applied the first entry of a leader.
func start(directory string, addresses []string) *raft.Raft {
	check(os.MkdirAll(directory, 0o700))
	config := raft.DefaultConfig()
	config.LocalID, config.LogLevel = raft.ServerID(addresses[0]), "error"
	config.BatchApplyCh = true // Not the default; it lets concurrent commands share a sync.
	store := must(boltdb.NewBoltStore(filepath.Join(directory, "raft.db")))
	snapshots := must(raft.NewFileSnapshotStore(directory, 1, os.Stderr))
	transport := must(raft.NewTCPTransport(addresses[0], nil, 3, 10*time.Second, os.Stderr))
	var group raft.Configuration
	for _, address := range slices.Sorted(slices.Values(addresses)) {
		server := raft.Server{ID: raft.ServerID(address), Address: raft.ServerAddress(address)}
		group.Servers = append(group.Servers, server)
	}
	check(raft.BootstrapCluster(config, store, store, snapshots, transport, group))
	cached := must(raft.NewLogCache(512, store))
	member := must(raft.NewRaft(config, &counter{}, cached, store, snapshots, transport))
	for member.AppliedIndex() < 2 {
		time.Sleep(5 * time.Millisecond)
	}
	return member
}

// load runs the callers until a deadline, and returns the sorted durations of their commands.
func load(member *raft.Raft, callers int, until time.Time) []time.Duration {
	durations := make([][]time.Duration, callers)
	var running sync.WaitGroup
	for caller := range callers {
		running.Add(1)
		go func() {
			defer running.Done()
			for sent := time.Now(); sent.Before(until); sent = time.Now() {
				check(member.Apply(must(json.Marshal(add{1})), 0).Error())
				durations[caller] = append(durations[caller], time.Since(sent))
			}
		}()
	}
	running.Wait()
	return slices.Sorted(slices.Values(slices.Concat(durations...)))
}

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: hashicorp DIRECTORY OWN_ADDRESS OTHER_ADDRESS...")
	}
	member := start(os.Args[1], os.Args[2:])
	for requests := json.NewDecoder(os.Stdin); requests.More(); {
		var request struct {
			Callers int
			Seconds float64
		}
		check(requests.Decode(&request))
		began := time.Now()
		length := time.Duration(request.Seconds * float64(time.Second))
		durations := load(member, request.Callers, began.Add(length))
		answer := map[string]any{
			"leads":   member.State() == raft.Leader,
			"count":   len(durations),
			"seconds": time.Since(began).Seconds(),
		}
		if len(durations) > 0 {
			answer["p99_ms"] = durations[len(durations)*99/100].Seconds() * 1000
		}
		check(json.NewEncoder(os.Stdout).Encode(answer))
	}
}
