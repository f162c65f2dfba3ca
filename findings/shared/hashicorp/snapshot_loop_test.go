// A follower of hashicorp/raft with a long uncommitted tail installs one snapshot again and again.
package hashicorp

import (
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

type looper struct {
	*raft.Raft
	link     *raft.InmemTransport
	restores *restoreCounter
}

type restoreCounter struct {
	raft.MockFSM
	atomic.Int64
}

func (c *restoreCounter) Restore(data io.ReadCloser) error {
	c.Add(1)
	time.Sleep(10 * time.Millisecond)
	return c.MockFSM.Restore(data)
}

// connectOnly cuts all links but those within `group`. It moves the group's leader to its front.
func connectOnly(all, group []looper) {
	for _, node := range all {
		node.link.DisconnectAll()
	}
	time.Sleep(time.Second) // The leader steps down.
	for _, from := range group {
		for _, to := range group {
			from.link.Connect(to.link.LocalAddr(), to.link)
		}
	}
	for i := 0; group[0].State() != raft.Leader; i = (i + 1) % len(group) {
		time.Sleep(10 * time.Millisecond)
		group[0], group[i] = group[i], group[0]
	}
}

func returnWithTail(t *testing.T, tail int) {
	var nodes []looper
	var members raft.Configuration
	for range 3 {
		address, link := raft.NewInmemTransport("")
		config, store, fsm := raft.DefaultConfig(), raft.NewInmemStore(), &restoreCounter{}
		config.LocalID, config.TrailingLogs, config.LogOutput = raft.ServerID(address), 20, io.Discard
		node, err := raft.NewRaft(config, fsm, store, store, raft.NewInmemSnapshotStore(), link)
		must(t, err)
		defer node.Shutdown()
		nodes = append(nodes, looper{node, link, fsm})
		members.Servers = append(members.Servers, raft.Server{ID: config.LocalID, Address: address})
	}
	must(t, nodes[0].BootstrapCluster(members).Error())
	connectOnly(nodes, nodes)
	old := nodes[0]
	for range 100 {
		must(t, old.Apply([]byte("x"), 0).Error())
	}
	time.Sleep(time.Second)
	for _, node := range nodes {
		must(t, node.Snapshot().Error())
	}
	old.link.DisconnectAll()
	for range tail {
		old.Apply([]byte("uncommitted"), 0)
	}
	must(t, old.Snapshot().Error())
	connectOnly(nodes, nodes[1:])
	must(t, nodes[1].Apply([]byte("x"), 0).Error())

	connectOnly(nodes, nodes[:2]) // Every commit now needs the former leader.
	written := make(chan error, 1)
	go func() { written <- nodes[0].Apply([]byte("x"), 0).Error() }()
	select {
	case err := <-written:
		must(t, err)
		t.Logf("tail of %d: a write after %d snapshots", tail, old.restores.Load())
	case <-time.After(20 * time.Second):
		t.Errorf("tail of %d: no write for 20 s, %d snapshots", tail, old.restores.Load())
	}
}

func TestSnapshotLoop(t *testing.T) {
	returnWithTail(t, 10) // The control: fewer entries than TrailingLogs.
	returnWithTail(t, 30)
}
