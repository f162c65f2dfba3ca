// A follower of hashicorp/raft returns to an older term, and lets that term's leader replace an acknowledged entry.
package hashicorp

import (
	"io"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// slowTerms stores one term at a time, as BoltDB does. The write of term 4 lasts until `finish` is closed.
type slowTerms struct {
	*raft.InmemStore
	writer                sync.Mutex
	began, queued, finish chan struct{}
}

func (s *slowTerms) SetUint64(key []byte, term uint64) error {
	if term == 3 {
		close(s.queued)
	}
	s.writer.Lock()
	defer s.writer.Unlock()
	if term == 4 {
		close(s.began)
		<-s.finish
	}
	if term == 3 {
		time.Sleep(100 * time.Millisecond) // Lets the test read term 4 first.
	}
	return s.InmemStore.SetUint64(key, term)
}

func listen(t *testing.T) *raft.NetworkTransport {
	transport, err := raft.NewTCPTransport("127.0.0.1:0", nil, 3, 10*time.Second, io.Discard)
	must(t, err)
	t.Cleanup(func() { transport.Close() })
	return transport
}

// appendAs sends the entries as the leader of the term, and reports whether the follower accepts them.
func appendAs(t *testing.T, term uint64, follower raft.ServerAddress, entries ...*raft.Log) <-chan bool {
	leader, accepted := listen(t), make(chan bool, 1)
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, Addr: []byte(leader.LocalAddr())}
	go func() {
		request := raft.AppendEntriesRequest{RPCHeader: header, Term: term, Entries: entries}
		var response raft.AppendEntriesResponse
		if err := leader.AppendEntries("follower", follower, &request, &response); err != nil {
			t.Error(err)
		}
		accepted <- response.Success
	}()
	return accepted
}

func sendOldHeartbeat(t *testing.T, name string, duringWrite bool) {
	store := &slowTerms{InmemStore: raft.NewInmemStore()}
	store.began, store.queued, store.finish = make(chan struct{}), make(chan struct{}), make(chan struct{})
	config, transport := raft.DefaultConfig(), listen(t)
	config.LocalID, config.LogLevel = "follower", "ERROR"
	node, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
	must(t, err)
	defer node.Shutdown()
	follower := transport.LocalAddr()

	appended := appendAs(t, 4, follower, &raft.Log{Index: 1, Term: 4})
	<-store.began
	var heartbeat <-chan bool
	if duringWrite {
		heartbeat = appendAs(t, 3, follower)
		select {
		case <-store.queued:
		case <-time.After(5 * time.Second): // A fixed library never writes term 3.
		}
	}
	close(store.finish)
	if !<-appended {
		t.Fatal("the follower rejected the entry of term 4")
	}
	before := node.CurrentTerm()
	if !duringWrite {
		heartbeat = appendAs(t, 3, follower)
	}
	<-heartbeat
	<-appendAs(t, 3, follower, &raft.Log{Index: 1, Term: 3})

	stored, err := store.GetUint64([]byte("CurrentTerm"))
	must(t, err)
	var entry raft.Log
	must(t, store.GetLog(1, &entry))
	t.Logf("%s: term %d, then %d (stored: %d); entry 1 has term %d", name, before, node.CurrentTerm(), stored, entry.Term)
}

func TestDecreasingTerm(t *testing.T) {
	sendOldHeartbeat(t, "control, heartbeat after the write", false)
	sendOldHeartbeat(t, "heartbeat during the write", true)
}
