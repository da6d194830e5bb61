package cli

import (
	"slices"
	"strings"
	"syscall"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

// replaceOpenNodeGuide replaces alpha, the only node with an open port. The other two advertise ports at which they do
// not listen, so nobody can dial them, and they cannot reach each other without a relay.
var replaceOpenNodeGuide = guide{
	start: func(s *sandbox) {
		s.startNode("alpha", "granary init --zone paris")
		s.startNode("beta", "GRANARY_PEERS_LISTEN="+freePort(s.t)+" granary join TOKEN --zone lyon")
		s.startNode("gamma", "GRANARY_PEERS_LISTEN="+freePort(s.t)+" granary join TOKEN --zone lille")
		s.awaitSettled()
	},
	setup: withBuckets("photos") + "head -c 99999 /dev/urandom > files/large\n" + withObjects,
	before: hooks{
		"node invite":  loseOnlyOpenNode,
		"granary join": func(s *sandbox) { s.define("TOKEN", s.find(`granary-join-\S+`, s.fill(inviteAtCommand))) },
		"node connect": func(s *sandbox) {
			s.at = "gamma"
			s.define("ID", s.nodes["node3"].awaitOutput(`granary node connect (\w+) `)[1])
		},
		"node remove": func(s *sandbox) {
			s.awaitStatus(func(status statusapi.Status) bool { return status.Health.State == diagnosis.Degraded })
		},
	},
	check: func(s *sandbox) {
		s.at = "node3"
		s.awaitSettled()
		s.runLines("echo new > files/new\n" + withObjects)
		s.find("has 3 replicas", "granary verify --full --wait") // the new node has kept their number up
	},
}

const inviteAtCommand = "granary node invite --at paris.example.org"

// loseOnlyOpenNode checks that alpha cannot leave, and kills it. It then checks the advice of an ordinary join, which
// must fail.
func loseOnlyOpenNode(s *sandbox) {
	s.at = "beta"
	s.awaitStatus(func(status statusapi.Status) bool {
		return slices.ContainsFunc(status.Nodes, func(n diagnosis.Node) bool { return n.Relay != "" && n.NoOpenPort })
	})
	s.find("alpha has the only open port", "! granary node remove alpha --yes")

	s.nodes["alpha"].signal(syscall.SIGKILL)
	s.awaitStatus(func(status statusapi.Status) bool {
		return !slices.ContainsFunc(status.Nodes, func(n diagnosis.Node) bool { return n.Connected && !n.Self })
	})

	address, token := freePort(s.t), s.find(`granary-join-\S+`, "granary node invite")
	text := s.run("! granary join " + token + " --zone paris --data failed --s3-listen 127.0.0.1:0 --advertise " +
		address)
	if !strings.Contains(text, "granary node invite --at") || strings.Contains(text, "granary init") {
		s.t.Errorf("the failed join gives the wrong advice:\n%s", text)
	}
	defines("paris.example.org", address, "dbv7tnwo", "alpha --yes",
		"granary join", "GRANARY_PEERS_ADVERTISE="+address+" granary join")(s)
}
