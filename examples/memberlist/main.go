// A cluster without data: each node gossips with hashicorp/memberlist, and reports the members over HTTP.
//
// The bug: a node joins only when it starts. The library stops contacting a peer some time after it has declared
// that peer dead, so the sides of a long partition never meet again. With -rejoin, a node keeps joining its peers.
package main

import (
	"encoding/json"
	"flag"
	"log"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

const joinInterval = 2 * time.Second

func main() {
	name := flag.String("name", "", "the name of this node")
	gossip := flag.String("gossip", "", "the address for its peers")
	api := flag.String("http", "", "the address of /members")
	peers := flag.String("peers", "", "the addresses of the other nodes, with commas")
	rejoin := flag.Bool("rejoin", false, "keep joining the peers that are no members")
	flag.Parse()

	address := netip.MustParseAddrPort(*gossip)
	config := memberlist.DefaultLocalConfig()
	config.Name = *name
	config.BindAddr = address.Addr().String()
	config.BindPort = int(address.Port())
	list, err := memberlist.Create(config)
	if err != nil {
		log.Fatal(err)
	}
	for _, peer := range strings.Split(*peers, ",") {
		go join(list, peer, *rejoin)
	}

	http.HandleFunc("/members", func(w http.ResponseWriter, _ *http.Request) {
		var names []string
		for _, member := range list.Members() {
			names = append(names, member.Name)
		}
		json.NewEncoder(w).Encode(names)
	})
	log.Fatal(http.ListenAndServe(*api, nil))
}

// join contacts the peer until it is a member. With rejoin, it does so again whenever the peer is missing.
func join(list *memberlist.Memberlist, peer string, rejoin bool) {
	isPeer := func(member *memberlist.Node) bool { return member.Address() == peer }
	for {
		if !slices.ContainsFunc(list.Members(), isPeer) {
			if _, err := list.Join([]string{peer}); err != nil {
				log.Printf("cannot join %s yet", peer)
			}
		} else if !rejoin {
			return
		}
		time.Sleep(joinInterval)
	}
}
