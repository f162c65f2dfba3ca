// A candidate of hashicorp/raft that has received a snapshot refuses pre-votes after the leader is lost.
package hashicorp

import (
	"bytes"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// droppingAppends is a leader's transport that can drop entries and heartbeats for one node. Snapshots always pass.
type droppingAppends struct {
	*raft.NetworkTransport
	target        raft.ServerAddress
	dropping      atomic.Bool
	passHeartbeat atomic.Bool // Lets the next heartbeat pass.
	heartbeatSent atomic.Bool
	snapshotSent  atomic.Bool
}

func (d *droppingAppends) AppendEntries(id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest,
	response *raft.AppendEntriesResponse) error {
	if to == d.target && d.dropping.Load() {
		isHeartbeat := request.PrevLogEntry == 0 && len(request.Entries) == 0
		if !isHeartbeat || !d.passHeartbeat.Swap(false) {
			return errors.New("dropped")
		}
		defer d.heartbeatSent.Store(true)
	}
	return d.NetworkTransport.AppendEntries(id, to, request, response)
}

// AppendEntriesPipeline refuses a pipeline to the target, because its entries would bypass AppendEntries.
func (d *droppingAppends) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	if to == d.target {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	return d.NetworkTransport.AppendEntriesPipeline(id, to)
}

func (d *droppingAppends) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader) error {
	err := d.NetworkTransport.InstallSnapshot(id, to, request, response, data)
	if to == d.target && err == nil && response.Success {
		d.snapshotSent.Store(true)
	}
	return err
}

// refusalCounter is a log output that counts the pre-votes that a node refuses because it has a leader.
type refusalCounter struct{ atomic.Int64 }

func (c *refusalCounter) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("rejecting pre-vote request since we have a leader")) {
		c.Add(1)
	}
	return len(line), nil
}

func startWithDefaults(t *testing.T, transport raft.Transport, log io.Writer) *raft.Raft {
	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(transport.LocalAddr())
	config.LogOutput = log
	store := raft.NewInmemStore()
	node, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
	must(t, err)
	t.Cleanup(func() { node.Shutdown() })
	return node
}

func waitFor(t *testing.T, event string, happened func() bool) {
	for began := time.Now(); !happened(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 30*time.Second {
			t.Fatalf("setup failed: waited 30 s for %s", event)
		}
	}
}

// stopLeaderAfterSnapshot stops the leader after it has sent a snapshot to a candidate, and then tries to write.
func stopLeaderAfterSnapshot(t *testing.T, name string, thenHeartbeat bool) {
	transports := []*raft.NetworkTransport{listen(t), listen(t), listen(t)}
	var members raft.Configuration
	for _, transport := range transports {
		address := transport.LocalAddr()
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(address), Address: address})
	}
	link := &droppingAppends{NetworkTransport: transports[0], target: transports[2].LocalAddr()}
	refusals := &refusalCounter{}
	leader := startWithDefaults(t, link, io.Discard)
	upToDate := startWithDefaults(t, transports[1], io.Discard)
	lagging := startWithDefaults(t, transports[2], refusals)
	must(t, leader.BootstrapCluster(members).Error())
	waitFor(t, "the first commit", func() bool { return lagging.AppliedIndex() > 1 })

	link.dropping.Store(true)
	waitFor(t, "a candidate", func() bool { return lagging.State() == raft.Candidate })
	for range raft.DefaultConfig().TrailingLogs + 100 {
		leader.Apply([]byte("x"), 0)
	}
	must(t, leader.Barrier(0).Error())
	must(t, leader.Snapshot().Error())
	// Without an entry after the snapshot, the candidate's log would be long enough to win the election.
	must(t, leader.Apply([]byte("x"), 0).Error())
	waitFor(t, "the snapshot", link.snapshotSent.Load)
	if thenHeartbeat {
		link.passHeartbeat.Store(true)
		waitFor(t, "the heartbeat", link.heartbeatSent.Load)
	}
	must(t, leader.Shutdown().Error())

	refusals.Store(0)
	write(t, []*raft.Raft{upToDate, lagging}, name)
	leaderAddress, _ := lagging.LeaderWithID()
	t.Logf("  lagging node: %s, records the stopped leader: %t, pre-votes refused for having a leader: %d",
		lagging.State(), leaderAddress == link.LocalAddr(), refusals.Load())
}

func TestCandidateWithSnapshot(t *testing.T) {
	stopLeaderAfterSnapshot(t, "control, snapshot and one heartbeat", true)
	stopLeaderAfterSnapshot(t, "snapshot only", false)
}
