// A key-value store over hashicorp/raft and BoltDB. Only the leader serves, and each read follows a barrier.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

const timeout = 2 * time.Second

type item struct {
	Value string `json:"value"`
	Index uint64 `json:"index"`
}

type command struct {
	Key, Value string
	Expected   *uint64
}

type store struct {
	sync.Mutex
	items snapshot
}

// Apply returns whether the key had the expected version, and was written.
func (s *store) Apply(entry *raft.Log) any {
	var c command
	check(json.Unmarshal(entry.Data, &c))
	s.Lock()
	defer s.Unlock()
	if c.Expected != nil && s.items[c.Key].Index != *c.Expected {
		return false
	}
	s.items[c.Key] = item{c.Value, entry.Index}
	return true
}

func (s *store) Snapshot() (raft.FSMSnapshot, error) { return maps.Clone(s.items), nil }

func (s *store) Restore(source io.ReadCloser) error {
	items := snapshot{}
	if err := json.NewDecoder(source).Decode(&items); err != nil {
		return err
	}
	s.Lock()
	defer s.Unlock()
	s.items = items
	return nil
}

type snapshot map[string]item

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if err := json.NewEncoder(sink).Encode(s); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (snapshot) Release() {}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func handle(pattern string, f func(*http.Request) (int, any, error)) {
	http.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		status, body, err := f(r)
		if errors.Is(err, raft.ErrNotLeader) {
			http.Error(w, err.Error(), http.StatusMisdirectedRequest)
		} else if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		} else {
			w.WriteHeader(status)
			json.NewEncoder(w).Encode(body)
		}
	})
}

func serveKeys(node *raft.Raft, state *store) {
	handle("PUT /kv/{key}", func(r *http.Request) (int, any, error) {
		value, err := io.ReadAll(r.Body)
		if err != nil {
			return 0, nil, err
		}
		c := command{Key: r.PathValue("key"), Value: string(value)}
		if expected, err := strconv.ParseUint(r.FormValue("expected"), 10, 64); err == nil {
			c.Expected = &expected
		}
		entry, _ := json.Marshal(c)
		applied := node.Apply(entry, timeout)
		if err := applied.Error(); err != nil || !applied.Response().(bool) {
			return http.StatusConflict, nil, err
		}
		return http.StatusOK, item{Index: applied.Index()}, nil
	})
	handle("GET /kv/{key}", func(r *http.Request) (int, any, error) {
		err := node.Barrier(timeout).Error()
		state.Lock()
		defer state.Unlock()
		if found, ok := state.items[r.PathValue("key")]; ok {
			return http.StatusOK, found, err
		}
		return http.StatusNotFound, nil, err
	})
}

func serveActions(node *raft.Raft) {
	handle("GET /status", func(*http.Request) (int, any, error) {
		term := node.CurrentTerm()
		_, leader := node.LeaderWithID()
		members := node.GetConfiguration().Configuration().Servers
		status := map[string]any{"term": term, "leader": nil, "role": node.State().String(), "members": members}
		if leader != "" && term == node.CurrentTerm() { // No call returns a leader together with its term.
			status["leader"] = leader
		}
		return http.StatusOK, status, nil
	})
	action := func(path string, f func(raft.ServerID, raft.ServerAddress) raft.Future) {
		handle("POST "+path, func(r *http.Request) (int, any, error) {
			return http.StatusOK, nil, f(raft.ServerID(r.PathValue("id")), raft.ServerAddress(r.FormValue("address"))).Error()
		})
	}
	action("/transfer/{id}", node.LeadershipTransferToServer)
	action("/join/{id}", func(id raft.ServerID, at raft.ServerAddress) raft.Future { return node.AddVoter(id, at, 0, timeout) })
	action("/leave/{id}", func(id raft.ServerID, _ raft.ServerAddress) raft.Future { return node.RemoveServer(id, 0, timeout) })
	action("/snapshot", func(raft.ServerID, raft.ServerAddress) raft.Future { return node.Snapshot() })
}

func main() {
	id := flag.String("id", "", "this node's name")
	peer := flag.String("listen", "", "the address for peers")
	client := flag.String("http", "", "the address for clients")
	members := flag.String("members", "", "name=address,...")
	data := flag.String("data", "", "the data folder")
	bootstrap := flag.Bool("bootstrap", false, "whether this node forms the cluster")
	flag.Parse()

	config := raft.DefaultConfig()
	config.LocalID, config.ShutdownOnRemove, config.LogLevel = raft.ServerID(*id), false, "INFO"
	config.HeartbeatTimeout, config.ElectionTimeout = 500*time.Millisecond, 500*time.Millisecond
	config.SnapshotThreshold, config.SnapshotInterval, config.TrailingLogs = 100, 500*time.Millisecond, 50
	transport, err := raft.NewTCPTransport(*peer, nil, 3, timeout, os.Stderr)
	check(err)
	snapshots, err := raft.NewFileSnapshotStore(*data, 2, os.Stderr)
	check(err)
	db, err := raftboltdb.NewBoltStore(filepath.Join(*data, "raft.db"))
	check(err)
	formed, err := raft.HasExistingState(db, db, snapshots)
	check(err)
	if *bootstrap && !formed {
		var servers []raft.Server
		for _, member := range strings.Split(*members, ",") {
			name, address, _ := strings.Cut(member, "=")
			servers = append(servers, raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(address)})
		}
		check(raft.BootstrapCluster(config, db, db, snapshots, transport, raft.Configuration{Servers: servers}))
	}
	state := &store{items: snapshot{}}
	node, err := raft.NewRaft(config, state, db, db, snapshots, transport)
	check(err)
	serveKeys(node, state)
	serveActions(node)
	check(http.ListenAndServe(*client, nil))
}
