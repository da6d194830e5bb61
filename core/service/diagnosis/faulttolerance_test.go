package diagnosis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/core/store/bucket"
)

// healthyProcess describes a process that started long ago and has no faults.
var healthyProcess = nodeinfo.Process{
	Uptime:        time.Hour,
	MetadataFsync: true,
	BlocksFsync:   true,
	DiskTotal:     100e9,
	DiskFree:      50e9,
}

// clusterOf describes a healthy cluster with a node in each of these zones, named after it: "paris-1".
func clusterOf(t *testing.T, replicas int, zones ...string) membership.Status {
	t.Helper()
	c := membership.Status{ID: make([]byte, 16), Params: layout.Params{Replicas: replicas, Partitions: 8}}
	for i, zone := range zones {
		role := layout.Role{Node: rt.NodeID{byte(i + 1)}, Zone: layout.ZoneName(zone), Capacity: 1 << 40}
		c.Roles = append(c.Roles, role)
		c.Nodes = append(c.Nodes, membership.NodeStatus{
			ID:         role.Node,
			Zone:       role.Zone,
			Capacity:   role.Capacity,
			Member:     membership.MemberInfo{Name: fmt.Sprintf("%s-%d", zone, i+1)},
			Connected:  true,
			Partitions: c.Params.Partitions,
			Synced:     1,
		})
	}
	var err error
	if c.Layout, err = layout.Assign(c.Roles, c.Params, nil); err != nil {
		t.Fatal(err)
	}
	return c
}

// changeNode changes node i, and updates the quorums that depend on it.
func changeNode(c *membership.Status, i int, change func(*membership.NodeStatus)) {
	change(&c.Nodes[i])
	node := func(id rt.NodeID) membership.NodeStatus { return c.Nodes[id[0]-1] }
	progress := func(id rt.NodeID) migration.NodeProgress {
		return migration.NodeProgress{Since: node(id).Synced, Synced: node(id).Synced}
	}
	state := migration.NewRoutingState(migration.Layouts{Layout: c.Layout, Stable: 1}, progress, nil)
	c.Needs = state.QuorumRequirements(func(id rt.NodeID) bool { return node(id).Connected },
		func(id rt.NodeID) bool { return node(id).Disks.AcceptsWrites() })
}

// toleranceOf returns the fault tolerance of a cluster with 50 buckets.
func toleranceOf(f nodeinfo.Process, c membership.Status) *FaultTolerance {
	tolerance, _ := faultTolerance(f, c, func() (all []bucket.Bucket, _ error) {
		for i := range byte(50) {
			all = append(all, bucket.Bucket{ID: bucket.BucketID{i}, Name: fmt.Sprint("bucket-", i)})
		}
		return all, nil
	})
	return tolerance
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
		{
			name:     "one zone",
			replicas: 3,
			zones:    []string{"paris", "paris", "paris"},
			change:   same,
			want:     "any node; without zone paris, everything stops",
		},
		{
			name:     "a node down",
			replicas: 3,
			zones:    three,
			change:   down,
			want:     "nothing; without node lille-3 or paris-1, everything stops",
		},
		{
			name:     "a store copies",
			replicas: 3,
			zones:    three,
			change:   syncing,
			want:     "nothing; without node lille-3 or paris-1, everything stops",
		},
		{
			name:     "a disk full",
			replicas: 3,
			zones:    three,
			change:   full,
			want:     "nothing; without node lille-3 or paris-1, writes stop",
		},
		{
			name:     "a store copies, and is the last but one",
			replicas: 2,
			zones:    three[:2],
			change:   syncing,
			want:     "nothing; stopped now: writes and changes of buckets and keys",
		},
		{
			name:     "only one replica",
			replicas: 1,
			zones:    three[:1],
			change:   same,
			want:     "nothing; without node paris-1, everything stops",
		},
	} {
		c := clusterOf(t, tt.replicas, tt.zones...)
		changeNode(&c, min(1, len(tt.zones)-1), tt.change)
		if got := toleranceOf(healthyProcess, c); got.Text != tt.want || !strings.HasPrefix(tt.want, got.Survives) {
			t.Errorf("%s: %+v, want %s", tt.name, got, tt.want)
		}
	}
}

// TestStoppedBuckets checks that the affected buckets are named when requests fail in only some of them.
func TestStoppedBuckets(t *testing.T) {
	c := clusterOf(t, 3, "a", "a", "b", "b", "c", "c")
	changeNode(&c, 0, down)
	changeNode(&c, 2, down)
	got := toleranceOf(healthyProcess, c)
	if n := len(got.Buckets); n == 0 || n == 50 ||
		!strings.Contains(got.Text, "stopped now: some reads, some writes and changes") {
		t.Errorf("%d of 50 buckets; %s", n, got.Text)
	}
}

// TestConnectGracePeriod checks that a node that has just started neither reports peers as offline nor
// suggests accepting their loss.
func TestConnectGracePeriod(t *testing.T) {
	c := clusterOf(t, 3, "paris", "lyon", "lille")
	changeNode(&c, 1, down)
	changeNode(&c, 2, down)
	c.Undecided, c.Copies = "2 of 3 zones must answer", []int{0, 8}
	for uptime, want := range map[time.Duration]bool{time.Second: false, time.Minute: true} {
		f := nodeinfo.Process{Uptime: uptime}
		text := layoutWarnings(f, c).String() + toleranceOf(f, c).Text
		if strings.Contains(text, "accept-loss") != want ||
			strings.Contains(text, "is offline") != want ||
			strings.Contains(text, "still connecting to lyon-2 and lille-3") == want {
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
		{
			zones: []string{"paris", "paris"},
			want: "nothing yet; with one more node in a separate zone: any node; without " +
				"zone paris, everything stops",
		},
		{
			zones: []string{"paris", "paris", "paris"},
			want:  "nothing yet; soon: any node; without zone paris, everything stops",
		},
	} {
		c := clusterOf(t, 1, tt.zones...)
		c.Layout, c.Params.Replicas = nil, 3
		for i := range c.Nodes {
			c.Nodes[i].Partitions = 0
		}
		if got := toleranceOf(healthyProcess, c).Text; got != tt.want {
			t.Errorf("%v: %s, want %s", tt.zones, got, tt.want)
		}
	}
}

// TestStopCheck checks that a node can stop if no request would fail, and that the response otherwise gives
// the condition to wait for.
func TestStopCheck(t *testing.T) {
	three := []string{"paris", "lyon", "lille"}
	for _, tt := range []struct {
		zones  []string
		change func(*membership.NodeStatus) // of the last node
		want   StopCheck
	}{
		{zones: three, change: same, want: StopCheck{OKToStop: true}},
		{zones: three, change: down, want: StopCheck{Impact: "everything", Until: "lille-3 is online"}},
		{zones: three, change: syncing, want: StopCheck{Impact: "everything", Until: "lille-3 has finished syncing"}},
		{zones: three, change: full, want: StopCheck{Impact: "writes", Until: "lille-3 has free disk space"}},
		{zones: three[:1], change: same, want: StopCheck{Impact: "everything"}},
	} {
		c := clusterOf(t, len(tt.zones), tt.zones...)
		changeNode(&c, 0, full) // nobody is told to wait for the node that stops
		changeNode(&c, len(tt.zones)-1, tt.change)
		tt.want.Nodes = []string{"paris-1"}
		if d := cmp.Diff(tt.want, EvaluateStop(healthyProcess, c, []rt.NodeID{c.Nodes[0].ID})); d != "" {
			t.Errorf("(-want +got):\n%s", d)
		}
	}
}
