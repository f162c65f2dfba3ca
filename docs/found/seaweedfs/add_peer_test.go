package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/seaweedfs/raft"
)

// Panics. Applying a join command calls AddPeer too, so one call by the application is enough for the race.
func TestConcurrentAddPeer(t *testing.T) {
	server, err := raft.NewServer("me", t.TempDir(), raft.NewHTTPTransporter("/raft", time.Second), nil, nil, "")
	check(err)
	for n := range 100 {
		go server.AddPeer(fmt.Sprint("a", n), "")
		check(server.AddPeer(fmt.Sprint("b", n), ""))
	}
}
