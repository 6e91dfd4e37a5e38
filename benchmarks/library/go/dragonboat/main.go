// One member with a counter on dragonboat and its log "tan", for benchmarks.library.
package main

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/plugin/tan"
	sm "github.com/lni/dragonboat/v4/statemachine"

	. "raftyard.test/peers/counter"
)

const shard = 1

type machine struct{ Counter }

func (m *machine) Update(entry sm.Entry) (sm.Result, error) {
	return sm.Result{Value: uint64(m.Add(entry.Cmd))}, nil
}

func (m *machine) Lookup(any) (any, error) { return m.Value, nil }

func (m *machine) SaveSnapshot(sink io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	return json.NewEncoder(sink).Encode(m)
}

func (m *machine) RecoverFromSnapshot(source io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	return json.NewDecoder(source).Decode(m)
}

func (m *machine) Close() error { return nil }

// start returns a member and its ID after a leader has confirmed a read.
func start(directory string, addresses []string) (*dragonboat.NodeHost, uint64) {
	replica := config.Config{ShardID: shard, ElectionRTT: 10, HeartbeatRTT: 1, CheckQuorum: true, PreVote: true}
	members := map[uint64]string{}
	for index, address := range slices.Sorted(slices.Values(addresses)) {
		id := uint64(index + 1)
		members[id] = address
		if address == addresses[0] {
			replica.ReplicaID = id
		}
	}
	settings := config.NodeHostConfig{NodeHostDir: directory, RTTMillisecond: 100, RaftAddress: addresses[0]}
	settings.Expert.LogDB = config.GetSmallMemLogDBConfig()
	settings.Expert.LogDBFactory = tan.Factory
	host := Must(dragonboat.NewNodeHost(settings))
	create := func(uint64, uint64) sm.IStateMachine { return &machine{} }
	Check(host.StartReplica(members, false, create, replica))
	for !canRead(host) {
		time.Sleep(5 * time.Millisecond)
	}
	return host, replica.ReplicaID
}

func canRead(host *dragonboat.NodeHost) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err := host.SyncRead(ctx, shard, nil)
	return err == nil
}

func main() {
	host, id := start(Arguments())
	// dragonboat requires a deadline. One for all commands saves a timer for each.
	ctx, cancel := context.WithTimeout(context.Background(), 24*time.Hour)
	defer cancel()
	session := host.GetNoOPSession(shard) // As in hashicorp/raft, a repeated call is applied again.
	propose := func(command []byte) error {
		_, err := host.SyncPropose(ctx, session, command)
		return err
	}
	Serve(propose, func() bool {
		leader, _, known, _ := host.GetLeaderID(shard)
		return known && leader == id
	})
}
