// A follower of hashicorp/raft does not vote while it waits for the rest of a snapshot.
package hashicorp

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// relay forwards connections to `target`. After `limit` bytes of one of them, it reports that connection and leaves it
// open but silent, as if the sender's process had frozen.
func relay(listener net.Listener, target string, limit *atomic.Int64, stalled chan<- net.Conn) {
	for {
		from, _ := listener.Accept()
		to, _ := net.Dial("tcp", target)
		go io.Copy(from, to)
		go func() {
			if _, err := io.CopyN(to, from, limit.Load()); err == nil {
				stalled <- to
			}
		}()
	}
}

// stopLeaderDuringSnapshot returns the two other voters, and the connection of the unfinished snapshot.
func stopLeaderDuringSnapshot(t *testing.T) ([]*raft.Raft, net.Conn) {
	var nodes []*raft.Raft
	var servers []raft.Server
	for range 3 {
		transport, err := raft.NewTCPTransport("127.0.0.1:0", nil, 3, 10*time.Second, io.Discard)
		must(t, err)
		nodes = append(nodes, start(t, transport))
		servers = append(servers, raft.Server{ID: raft.ServerID(transport.LocalAddr()), Address: transport.LocalAddr()})
	}
	leader := nodes[0]
	must(t, leader.BootstrapCluster(raft.Configuration{Servers: servers[:2]}).Error())
	<-leader.LeaderCh()
	for range 100 {
		must(t, leader.Apply(make([]byte, 10_000), 0).Error())
	}
	must(t, leader.Snapshot().Error())

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	limit, stalled := new(atomic.Int64), make(chan net.Conn)
	limit.Store(500_000)
	go relay(listener, string(servers[2].Address), limit, stalled)
	must(t, leader.AddVoter(servers[2].ID, raft.ServerAddress(listener.Addr().String()), 0, 0).Error())
	connection := <-stalled
	limit.Store(1 << 40) // All later connections work.
	leader.Shutdown()
	return nodes[1:], connection
}

func write(t *testing.T, nodes []*raft.Raft, when string) {
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(100 * time.Millisecond) {
		for _, node := range nodes {
			if node.State() == raft.Leader && node.Apply([]byte("x"), time.Second).Error() == nil {
				t.Logf("%s: a write after %.1f s", when, time.Since(began).Seconds())
				return
			}
		}
	}
	t.Errorf("%s: no write for 60 s", when)
}

func TestStalledSnapshot(t *testing.T) {
	nodes, connection := stopLeaderDuringSnapshot(t)
	connection.Close()
	write(t, nodes, "control, closed at once")

	nodes, connection = stopLeaderDuringSnapshot(t)
	write(t, nodes, "silent connection")
	connection.Close()
	write(t, nodes, "after it is closed")
}
