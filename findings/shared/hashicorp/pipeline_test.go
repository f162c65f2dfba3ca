// A leader of hashicorp/raft stops replicating to a follower that has failed one append.
package hashicorp

import (
	"io"
	"regexp"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// failingOnce is a log store whose next append fails if `full` is set.
type failingOnce struct {
	*raft.InmemStore
	full atomic.Bool
}

func (s *failingOnce) StoreLogs(entries []*raft.Log) error {
	if s.full.Swap(false) {
		time.Sleep(20 * time.Millisecond) // The leader sends further requests meanwhile.
		return syscall.ENOSPC
	}
	return s.InmemStore.StoreLogs(entries)
}

func startWithPipeline(t *testing.T, inFlight int) (*raft.Raft, raft.Server, *failingOnce) {
	transport, err := raft.NewTCPTransportWithConfig("127.0.0.1:0", nil,
		&raft.NetworkTransportConfig{MaxPool: 3, Timeout: time.Second, MaxRPCsInFlight: inFlight})
	must(t, err)
	config, store := raft.DefaultConfig(), &failingOnce{InmemStore: raft.NewInmemStore()}
	config.LocalID, config.LogOutput = raft.ServerID(transport.LocalAddr()), io.Discard
	node, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
	must(t, err)
	return node, raft.Server{ID: config.LocalID, Address: transport.LocalAddr()}, store
}

func failAppends(t *testing.T, name string, inFlight int) {
	leader, first, _ := startWithPipeline(t, inFlight)
	follower, second, store := startWithPipeline(t, inFlight)
	must(t, leader.BootstrapCluster(raft.Configuration{Servers: []raft.Server{first}}).Error())
	<-leader.LeaderCh()
	must(t, leader.AddNonvoter(second.ID, second.Address, 0, 0).Error())
	for failures := 1; failures <= 50; failures++ {
		store.full.Store(true)
		for range 10 {
			must(t, leader.Apply([]byte("x"), 0).Error())
			time.Sleep(time.Millisecond)
		}
		for began := time.Now(); follower.LastIndex() < leader.LastIndex(); time.Sleep(10 * time.Millisecond) {
			if time.Since(began) > 20*time.Second {
				stacks := make([]byte, 1<<20)
				runtime.Stack(stacks, true)
				t.Logf("%s", regexp.MustCompile(`.*netPipeline\)\..*\n.*\n`).FindAll(stacks, -1))
				t.Fatalf("%s: no entry for 20 s after failed append %d", name, failures)
			}
		}
	}
	t.Logf("%s: caught up after each of 50 failed appends", name)
}

func TestPipeline(t *testing.T) {
	failAppends(t, "control, no pipeline", 1)
	failAppends(t, "default", 0)
}
