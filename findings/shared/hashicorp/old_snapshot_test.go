// A follower of hashicorp/raft installs a snapshot that is older than its state, and then panics.
package hashicorp

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// duplicating delivers each snapshot, and keeps a function that delivers it again. A leader does the same if it retries
// after a timeout, or if it still replicates to a member that it has removed and added again.
type duplicating struct {
	*raft.InmemTransport
	again chan func() error
}

func (d duplicating) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader) error {
	content, _ := io.ReadAll(data)
	send := func() error {
		return d.InmemTransport.InstallSnapshot(id, to, request, response, bytes.NewReader(content))
	}
	d.again <- send
	return send()
}

func must(t *testing.T, err error) {
	if err != nil {
		t.Fatal(err)
	}
}

func start(t *testing.T, transport raft.Transport) *raft.Raft {
	config, store := raft.DefaultConfig(), raft.NewInmemStore()
	config.LocalID, config.TrailingLogs, config.LogLevel = raft.ServerID(transport.LocalAddr()), 20, "ERROR"
	snapshots, err := raft.NewFileSnapshotStore(t.TempDir(), 2, io.Discard)
	must(t, err)
	node, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, snapshots, transport)
	must(t, err)
	return node
}

func TestOldSnapshot(t *testing.T) {
	_, a := raft.NewInmemTransport("a")
	_, b := raft.NewInmemTransport("b")
	a.Connect("b", b)
	again := make(chan func() error, 10)
	leader, follower := start(t, duplicating{a, again}), start(t, b)
	must(t, leader.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}).Error())
	<-leader.LeaderCh()
	write := func() {
		for range 100 {
			must(t, leader.Apply([]byte("x"), 0).Error())
		}
	}
	catchUp := func() {
		for follower.AppliedIndex() < leader.AppliedIndex() {
			time.Sleep(10 * time.Millisecond)
		}
	}

	write()
	must(t, leader.Snapshot().Error())
	must(t, leader.AddNonvoter("b", "b", 0, 0).Error())
	write()
	catchUp()
	must(t, follower.Snapshot().Error())
	t.Log("the follower has applied", follower.AppliedIndex())

	must(t, (<-again)())
	t.Log("after the old snapshot, it has applied", follower.AppliedIndex())
	write() // The follower panics: log not found
	catchUp()
}
