package admin

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
)

// clusterOf is a world whose cluster has a node in each of these zones, named after it: "paris-1". The node
// that answers is the first one.
func clusterOf(t *testing.T, replicas int, zones ...string) *world {
	t.Helper()
	w := newWorld()
	s := &w.cluster.status
	s.Nodes, s.Params.Replicas = nil, replicas
	for i, zone := range zones {
		id := rt.NodeID{byte(i + 1)}
		s.Nodes = append(s.Nodes, membership.NodeStatus{ID: id, Zone: layout.ZoneName(zone),
			Member:   membership.MemberInfo{Name: fmt.Sprintf("%s-%d", zone, i+1)},
			Capacity: 1 << 40, Connected: true, Partitions: s.Params.Partitions, Synced: 1})
	}
	w.cluster.want(nil)
	var err error
	if s.Layout, err = layout.Assign(s.Roles, s.Params, nil); err != nil {
		t.Fatal(err)
	}
	w.cluster.want(nil)
	return w
}

// change changes a node, and has the status follow.
func (w *world) change(i int, f func(*membership.NodeStatus)) {
	s := &w.cluster.status
	f(&s.Nodes[i])
	state := migration.NewRoutingState(migration.Layouts{Layout: s.Layout, Stable: 1}, w.progressOf, nil)
	is := func(has func(membership.NodeStatus) bool) func(rt.NodeID) bool {
		return func(id rt.NodeID) bool {
			return slices.ContainsFunc(s.Nodes, func(n membership.NodeStatus) bool {
				return n.ID == id && has(n)
			})
		}
	}
	s.Needs = state.QuorumRequirements(is(func(n membership.NodeStatus) bool { return n.Connected }),
		is(func(n membership.NodeStatus) bool { return n.Disks&membership.DisksFull == 0 }))
}

func (w *world) progressOf(id rt.NodeID) migration.NodeProgress {
	for _, n := range w.cluster.status.Nodes {
		if n.ID == id {
			return migration.NodeProgress{Since: n.Synced, Synced: n.Synced, Lost: n.Lost}
		}
	}
	return migration.NodeProgress{}
}

func down(n *membership.NodeStatus)    { n.Connected = false }
func syncing(n *membership.NodeStatus) { n.Synced = 0 }
func full(n *membership.NodeStatus)    { n.Disks = membership.DisksFull }
func same(*membership.NodeStatus)      {}

// TestFaultTolerance checks the reported fault tolerance with nodes that are offline, syncing or full.
func TestFaultTolerance(t *testing.T) {
	three := []string{"paris", "lyon", "lille"}
	for _, tt := range []struct {
		name     string
		replicas int
		zones    []string
		change   func(*membership.NodeStatus) // of the second node
		want     string
	}{
		{name: "three zones", replicas: 3, zones: three, change: same, want: "any zone"},
		{name: "one zone", replicas: 3, zones: []string{"paris", "paris", "paris"}, change: same,
			want: "any node; without zone paris, everything stops"},
		{name: "a node down", replicas: 3, zones: three, change: down,
			want: "nothing; without node lille-3 or paris-1, everything stops"},
		{name: "a store copies", replicas: 3, zones: three, change: syncing,
			want: "nothing; without node lille-3 or paris-1, everything stops"},
		{name: "a disk full", replicas: 3, zones: three, change: full,
			want: "nothing; without node lille-3 or paris-1, writes stop"},
		{name: "a store copies, and is the last but one", replicas: 2, zones: three[:2], change: syncing,
			want: "nothing; stopped now: writes and changes of buckets and keys"},
		{name: "only one replica", replicas: 1, zones: three[:1], change: same,
			want: "nothing; without node paris-1, everything stops"},
	} {
		w := clusterOf(t, tt.replicas, tt.zones...)
		w.change(min(1, len(tt.zones)-1), tt.change)
		var s statusapi.Status
		w.must(t, "GET", "/v1/status", "", &s)
		if s.FaultTolerance == nil || s.FaultTolerance.Text != tt.want || !strings.HasPrefix(tt.want,
			s.FaultTolerance.Survives) {
			t.Errorf("%s: %+v, want %s", tt.name, s.FaultTolerance, tt.want)
		}
	}
}

// TestStoppedBuckets checks that the affected buckets are named when requests fail in only some of them.
func TestStoppedBuckets(t *testing.T) {
	w := clusterOf(t, 3, "a", "a", "b", "b", "c", "c")
	for i := range 50 {
		w.buckets.Create(t.Context(), fmt.Sprint("bucket-", i), "GKA")
	}
	w.change(0, down)
	w.change(2, down)
	var s statusapi.Status
	w.must(t, "GET", "/v1/status", "", &s)
	if n := len(s.FaultTolerance.Buckets); n == 0 || n == len(w.buckets.buckets) ||
		!strings.Contains(s.FaultTolerance.Text, "stopped now: some reads, some writes and changes") {
		t.Errorf("%d of %d buckets; %s", n, len(w.buckets.buckets), s.FaultTolerance.Text)
	}
}

// TestConnectGracePeriod checks that a node that has just started neither reports peers as offline nor
// suggests accepting their loss.
func TestConnectGracePeriod(t *testing.T) {
	w := clusterOf(t, 3, "paris", "lyon", "lille")
	w.change(1, down)
	w.change(2, down)
	w.cluster.status.Undecided, w.cluster.status.Copies = "2 of 3 zones must answer", []int{0, 8}
	for uptime, want := range map[time.Duration]bool{time.Second: false, time.Minute: true} {
		w.facts.Uptime = uptime
		var s statusapi.Status
		text := w.must(t, "GET", "/v1/status", "", &s)
		if strings.Contains(text, "accept-loss") != want ||
			strings.Contains(text, "is offline") != want ||
			strings.Contains(s.FaultTolerance.Text, "still connecting to lyon-2 and lille-3") == want {
			t.Errorf("up for %v: %s", uptime, text)
		}
	}
}

// TestProjectedFaultTolerance checks the fault tolerance that is reported before the first layout.
func TestProjectedFaultTolerance(t *testing.T) {
	for _, tt := range []struct {
		zones []string
		want  string
	}{
		{zones: []string{"paris"}, want: "nothing yet; with 2 more nodes, each in a separate zone: any zone"},
		{zones: []string{"paris", "lyon"}, want: "nothing yet; with one more node in a separate zone: any zone"},
		{zones: []string{"paris", "paris"},
			want: "nothing yet; with one more node in a separate zone: any node; without " +
				"zone paris, everything stops"},
		{zones: []string{"paris", "paris", "paris"},
			want: "nothing yet; soon: any node; without zone paris, everything stops"},
	} {
		w := clusterOf(t, 1, tt.zones...)
		w.cluster.status.Layout, w.cluster.status.Params.Replicas = nil, 3
		for i := range tt.zones {
			w.cluster.status.Nodes[i].Partitions = 0
		}
		var s statusapi.Status
		w.must(t, "GET", "/v1/status", "", &s)
		if s.FaultTolerance.Text != tt.want {
			t.Errorf("%v: %s, want %s", tt.zones, s.FaultTolerance.Text, tt.want)
		}
	}
}

// TestStopCheck checks that nodes can stop if no request would fail, and that the response otherwise gives
// the condition to wait for.
func TestStopCheck(t *testing.T) {
	three := []string{"paris", "lyon", "lille"}
	for _, tt := range []struct {
		query    string
		replicas int
		zones    []string
		at       int
		change   func(*membership.NodeStatus)
		want     statusapi.StopCheck
	}{
		{replicas: 3, zones: three, at: 0, change: same, want: statusapi.StopCheck{OKToStop: true,
			Nodes: []string{"paris-1"}}},
		{query: "?node=lyon-2", replicas: 3, zones: three, at: 0, change: same,
			want: statusapi.StopCheck{OKToStop: true, Nodes: []string{"lyon-2"}}},
		{query: "?zone=Lyon", replicas: 3, zones: three, at: 0, change: same, want: statusapi.StopCheck{OKToStop: true,
			Nodes: []string{"lyon-2"}}},
		{query: "?node=lyon-2", replicas: 3, zones: three, at: 2, change: down,
			want: statusapi.StopCheck{Nodes: []string{"lyon-2"}, Impact: "everything", Until: "lille-3 is online"}},
		{replicas: 3, zones: three, at: 2, change: syncing, want: statusapi.StopCheck{Nodes: []string{"paris-1"},
			Impact: "everything", Until: "lille-3 has finished syncing"}},
		{replicas: 3, zones: three, at: 2, change: full, want: statusapi.StopCheck{Nodes: []string{"paris-1"},
			Impact: "writes", Until: "lille-3 has free disk space"}},
		{query: "?zone=paris", replicas: 3, zones: []string{"paris", "paris", "lyon"}, at: 0, change: same,
			want: statusapi.StopCheck{
				Nodes: []string{"paris-1", "paris-2"}, Impact: "everything"}},
		{replicas: 1, zones: three[:1], at: 0, change: same, want: statusapi.StopCheck{Nodes: []string{"paris-1"},
			Impact: "everything"}},
	} {
		w := clusterOf(t, tt.replicas, tt.zones...)
		w.change(tt.at, tt.change)
		var got statusapi.StopCheck
		w.must(t, "GET", "/v1/ok-to-stop"+tt.query, "", &got)
		if fmt.Sprint(got) != fmt.Sprint(tt.want) {
			t.Errorf("%s in %v: %+v, want %+v", tt.query, tt.zones, got, tt.want)
		}
	}
	w := clusterOf(t, 3, three...)
	for query, want := range map[string]int{"?zone=nice": http.StatusNotFound, "?node=x": http.StatusNotFound,
		"?node=paris-1&zone=paris": http.StatusBadRequest} {
		if code, text := w.do(t, "GET", "/v1/ok-to-stop"+query, "", nil); code != want {
			t.Errorf("%s: %d %s", query, code, text)
		}
	}
}

// TestDuplicateNodeNames checks that the status warns about duplicate node names, and that a removed node's
// name can be reused.
func TestDuplicateNodeNames(t *testing.T) {
	w := clusterOf(t, 3, "paris", "lyon", "lille")
	for _, removed := range []bool{false, true} {
		w.change(1, func(n *membership.NodeStatus) { n.Member.Name, n.Removed = "paris-1", removed })
		var s statusapi.Status
		w.must(t, "GET", "/v1/status", "", &s)
		text := s.Warnings.String()
		if strings.Contains(text, "nodes aeaaaaaa and aiaaaaaa share the name paris-1") == removed {
			t.Errorf("removed %v: %q", removed, text)
		}
	}
}
