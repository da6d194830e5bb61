package servercmd

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/storage/datadir/adminsock"
)

// A token that was cut off must not pass for one with another zone or node.
func TestReplacementToken(t *testing.T) {
	const token = "granary-join-x_y"
	want := Replacement{Node: "pn2zysnw", Zone: "eu/Saint-Étienne 2.b"}
	word := want.AppendTo(token)
	if plain, got, err := splitReplacement(word + "\n"); plain != token || got != want || err != nil {
		t.Errorf("%s: got %s, %+v, %v", word, plain, got, err)
	}
	for end := len(token) + 1; end < len(word); end++ {
		if _, got, err := splitReplacement(word[:end]); err == nil {
			t.Errorf("%s was accepted as %+v", word[:end], got)
		}
	}
}

// fakeNode is the admin API of a node in a cluster with two replicas. A change of the layout fails the test.
type fakeNode struct {
	nodes        []diagnosis.Node // the inviter, the old node, and the successor
	isMember     bool
	migration    *diagnosis.MigrationProgress
	staged       []layoutapi.RoleChange
	onLayoutRead func()
	onWait       func() // if nil, the command is interrupted once it waits

	output    strings.Builder
	interrupt context.CancelFunc
}

const (
	oldIndex       = 1
	successorIndex = 2
)

var inviterID = rt.NodeID{1}

// newFakeNode returns the member with the given index.
func newFakeNode(self int) *fakeNode {
	f := &fakeNode{
		nodes: []diagnosis.Node{
			{ID: inviterID.String(), Name: "inviter", Capacity: 1, Partitions: 1, Connected: true},
			{ID: rt.NodeID{2}.String(), Name: "old", Capacity: 1, Partitions: 1},
			{ID: rt.NodeID{3}.String(), Name: "successor", StagedCapacity: new(uint64(1))},
		},
		isMember:     true,
		onLayoutRead: func() {},
	}
	f.nodes[self].Self, f.nodes[self].Connected = true, true
	return f
}

// Write receives the output of the command.
func (f *fakeNode) Write(p []byte) (int, error) {
	if text := string(p); strings.HasPrefix(text, "Waiting") || strings.HasPrefix(text, "The other nodes are") {
		if f.onWait == nil {
			f.interrupt()
		} else {
			f.onWait()
		}
	}
	return f.output.Write(p)
}

func (f *fakeNode) respond(r *http.Request) (response any, ok bool) {
	switch r.Method + " " + r.URL.Path {
	case "POST /v1/join":
		f.isMember = true
		return f.status(), true
	case "GET /v1/status":
		return f.status(), true
	case "GET /v1/nodes":
		return f.nodes, true
	case "GET /v1/layout":
		f.onLayoutRead()
		live := layoutapi.Layout{Roles: []layoutapi.Role{{Node: inviterID.String()}, {Node: f.nodes[oldIndex].ID}}}
		live.Replicas, live.Staged = 2, f.staged
		if f.nodes[oldIndex].Draining {
			live.Roles = live.Roles[:1]
		}
		return live, true
	case "GET /v1/layout/plan":
		return layoutapi.Plan{Unchanged: true}, true
	case "GET /v1/nodes/" + f.nodes[oldIndex].ID + "/removal-plan":
		return layoutapi.NodePlan{}, true
	case "DELETE /v1/nodes/old":
		return route.ToError(membership.ErrHasData), true
	case "DELETE /v1/nodes/" + f.nodes[oldIndex].ID:
		f.nodes[oldIndex].Removed = true
		return nil, true
	}
	for _, n := range f.nodes {
		if r.Method == http.MethodGet && slices.Contains([]string{n.ID, n.Name}, filepath.Base(r.URL.Path)) {
			return n, true
		}
	}
	return nil, false
}

func (f *fakeNode) status() (s statusapi.Status) {
	s.Node.ID = f.nodes[slices.IndexFunc(f.nodes, func(n diagnosis.Node) bool { return n.Self })].ID
	if !f.isMember {
		return s
	}
	s.Ready, s.Nodes = true, f.nodes
	s.Cluster = &diagnosis.ClusterStatus{Replicas: 2, Migration: f.migration}
	return s
}

// run runs granary join on the node.
func (f *fakeNode) run(t *testing.T, j Join) error { return f.runCommand(t, j.Run) }

func (f *fakeNode) runCommand(t *testing.T, command func(*app.App) error) error {
	dir := t.TempDir()
	var listener net.Listener
	err := adminsock.WithShortPath(filepath.Join(dir, adminsock.Name), func(path string) (err error) {
		listener, err = net.Listen("unix", path)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response, ok := f.respond(r)
		if !ok {
			t.Errorf("unexpected request: %s %s", r.Method, r.URL)
			w.WriteHeader(http.StatusBadRequest)
		}
		if refusal, isRefusal := response.(*route.Error); isRefusal {
			w.WriteHeader(refusal.Status)
		}
		json.NewEncoder(w).Encode(response)
	})}
	go server.Serve(listener)
	defer server.Close()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	f.interrupt = cancel
	return command(&app.App{
		Ctx:         ctx,
		Invocation:  app.Invocation{In: strings.NewReader(""), Out: f, Err: f},
		GlobalFlags: app.GlobalFlags{Data: dir},
	})
}

// The layout must not lose the old node if the successor's role is reverted after the first check.
func TestSuccessorIsCheckedAgain(t *testing.T) {
	f := newFakeNode(successorIndex)
	f.onLayoutRead = func() { f.nodes[successorIndex].StagedCapacity = nil }
	err := f.run(t, Join{Replace: "old", Yes: true})
	if err == nil || !strings.Contains(err.Error(), "this node has no capacity") {
		t.Errorf("got %v after:\n%s", err, &f.output)
	}
}

// With two replicas, a dead node also blocks a migration that began before its replacement.
func TestWaitForEarlierMigrationHasRemedy(t *testing.T) {
	for _, isOnline := range []bool{false, true} {
		f := newFakeNode(successorIndex)
		f.nodes[oldIndex].Connected, f.nodes[oldIndex].LossRestoresQuorum = isOnline, !isOnline
		f.migration = &diagnosis.MigrationProgress{Parts: 1}
		err := f.run(t, Join{Replace: "old", Yes: true})

		output := f.output.String()
		remedy := "granary node accept-loss " + rt.NodeID{2}.Short() + " --data "
		if !strings.Contains(output, "Waiting") || strings.Contains(output, remedy) == isOnline {
			t.Errorf("old node online: %v: got %v after:\n%s", isOnline, err, output)
		}
	}
}

// That remedy stages the removal of the old node's role, which cannot be staged twice.
func TestLossIsAcceptedDuringWait(t *testing.T) {
	f := newFakeNode(successorIndex)
	f.migration = &diagnosis.MigrationProgress{Parts: 1}
	f.onWait = func() {
		f.migration, f.nodes[oldIndex].Lost = nil, true
		f.staged = []layoutapi.RoleChange{{Node: f.nodes[oldIndex].ID}}
	}
	if err := f.run(t, Join{Replace: "old", Yes: true}); err != nil || !f.nodes[oldIndex].Removed {
		t.Errorf("got %v after:\n%s", err, &f.output)
	}
}

// A replacement that was refused or not confirmed must not end with the advice to continue it.
func TestRefusedReplacement(t *testing.T) {
	for _, tc := range []struct {
		self    int
		command Join
		refusal string
	}{
		{successorIndex, Join{Replace: "old"}, "confirm with --yes"},
		{oldIndex, Join{Replace: "successor", Yes: true}, "stores no data yet"},
	} {
		f := newFakeNode(tc.self)
		err := f.run(t, tc.command)
		if err == nil || !strings.Contains(err.Error(), tc.refusal) || strings.Contains(err.Error(), "To continue") {
			t.Errorf("replace %s: got %v after:\n%s", tc.command.Replace, err, &f.output)
		}
	}
}

// Only a node that has lost its store, but not its identity, may use the token for its own replacement.
func TestNodeCannotReplaceItself(t *testing.T) {
	plain := membership.JoinToken{Addr: "127.0.0.1:3901", Node: inviterID, Secret: make([]byte, ed25519.SeedSize)}
	token := Replacement{Node: "old", Zone: "lille"}.AppendTo(plain.String())
	for _, tc := range []struct {
		name     string
		command  Join
		isMember bool
		isLost   bool
		refusal  string
	}{
		{name: "member", command: Join{Token: token}, isMember: true, refusal: "cannot replace itself"},
		{name: "no token", command: Join{Replace: "old"}, isMember: true, refusal: "cannot replace itself"},
		{name: "rejoined", command: Join{Token: token}, isMember: true, refusal: "granary server --data "},
		{name: "lost", command: Join{Token: token}, isMember: true, isLost: true, refusal: "empty data directory"},
		{name: "reset", command: Join{Token: token}},
	} {
		f := newFakeNode(oldIndex)
		f.isMember, f.nodes[oldIndex].Lost = tc.isMember, tc.isLost
		err := f.run(t, tc.command)
		if (err == nil) != (tc.refusal == "") || (err != nil && !strings.Contains(err.Error(), tc.refusal)) {
			t.Errorf("%s: got %v after:\n%s", tc.name, err, &f.output)
		}
	}
}
