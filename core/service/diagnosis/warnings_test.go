package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
)

// TestWarnings checks the warning for each risky setting or state, in a cluster of two nodes.
func TestWarnings(t *testing.T) {
	const undecided = "2 of 3 zones must be heard, missing zone lyon"
	var f nodeinfo.Process
	var c membership.Status
	for want, change := range map[string]func(){
		"1 of 8 partitions has no replica": func() { c.Copies = []int{1, 0, 7} },
		"Wait while the syncing nodes create more replicas": func() {
			c.Copies = []int{0, 2, 6}
		},
		"To replace a permanently lost node, run `granary node invite --replace": func() {
			c.Copies, c.Nodes[1].Connected = []int{0, 8}, false
		},
		"back online. If lyon-2 is permanently lost, `granary node accept-loss aiaaaaaa`": func() {
			c.Copies = []int{0, 8}
			changeNode(&c, 1, down)
			c.Nodes[1].Partitions = 0 // it is being drained
		},
		"Add replacements for the nodes that are marked lost": func() { c.Copies, c.Nodes[1].Lost = []int{0, 8}, true },
		"Bring it back online. If it is permanently lost, or has lost its data directory, replace it with `granary " +
			"node invite --replace aiaaaaaa`": func() {
			c.Nodes[1].Connected = false
		},
		"lyon-2 has been removed, but not replaced": func() { c.Nodes[1].Lost, c.Nodes[1].Removed = true, true },
		"Too few nodes are online: 2 of 3 zones":    func() { c.Undecided = undecided },
		"lyon-2 is full. The node rejects new data": func() { c.Nodes[1].Disks = membership.DisksFull },
		"lyon-2 failed or is read-only":             func() { c.Nodes[1].Disks = membership.DisksFailed },

		"is still syncing":       func() { c.Nodes[1].Synced = 0 },
		"is marked lost":         func() { c.Nodes[1].Lost = true },
		"only one replica":       func() { c.Layout.Params.Replicas = 1 },
		"one zone":               func() { c.Nodes[1].Zone = "paris" },
		"staged but not applied": func() { c.Pending = []layout.RoleChange{{}} },
		"metadata.fsync is off":  func() { f.MetadataFsync = false },
		"data.fsync is off":      func() { f.BlocksFsync = false },
		"without TLS":            func() { f.S3Plain = true },
		"the disk is full":       func() { f.DiskFree = 100 },
		"small objects":          func() { f.MetadataFull = "why" },
		"nearly full":            func() { f.DiskFree = 1e9 },
		"space is unknown":       func() { f.DiskError = "gone" },

		"": func() { c.Copies, c.Removed = []int{8}, true }, // the view of a removed node is stale
	} {
		f, c = healthyProcess, clusterOf(t, 2, "paris", "lyon")
		change()
		got := slices.Concat(processWarnings(f, c), layoutWarnings(f, c),
			inferPeerWarnings(c, c.Nodes[1], health.ClusterSurvey{}))
		if !strings.Contains(got.String(), want) || (want == "" && len(got) > 0) {
			t.Errorf("got the warnings %q, want %q", got, want)
		}
	}
}

// A node that was removed in its absence must not be advised to declare the others lost, which would split
// the cluster.
func TestRefusedNodeIsNotAdvisedToAcceptLoss(t *testing.T) {
	refused := fmt.Errorf("%w: %w", rpc.ErrIdentity, rpc.ErrNotAdmitted)
	for _, tc := range []struct {
		name      string
		errs      [2]error // of the two peers; nil if connected
		isRemoved bool
	}{
		{"both refuse", [2]error{refused, refused}, true},
		{"one refuses and one is offline", [2]error{rpc.ErrUnreachable, refused}, true},
		{"other machines have their addresses", [2]error{rpc.ErrIdentity, rpc.ErrIdentity}, false},
		{"a quorum admits this node", [2]error{nil, refused}, false},
	} {
		c := clusterOf(t, 3, "paris", "lyon", "lille")
		c.Copies = []int{0, 8}
		for i, err := range tc.errs {
			changeNode(&c, i+1, func(n *membership.NodeStatus) { n.Connected, n.ConnectionError = err == nil, err })
		}
		hasQuorum := tc.errs[0] == nil
		if !hasQuorum {
			c.Undecided = "2 of 3 zones must be heard"
		}

		got := layoutWarnings(healthyProcess, c).String()
		if strings.Contains(got, "probably been removed") != tc.isRemoved ||
			strings.Contains(got, "accept-loss") != (!hasQuorum && !tc.isRemoved) {
			t.Errorf("%s: got %s", tc.name, got)
		}
	}
}

// The loss of a node is advised only together with that of all others which the quorums lack, and its replacement only
// if that could finish.
func TestLossIsAdvisedOnlyIfItHelps(t *testing.T) {
	const (
		replace = "`granary node invite --replace aiaaaaaa`"
		alone   = "`granary node accept-loss aiaaaaaa` lets the cluster continue"
		both    = "Only if each of b-2 and c-3 is permanently lost"
	)
	for _, tc := range []struct {
		replicas, nodes, offline int
		want                     string
	}{
		{replicas: 3, nodes: 3, offline: 1, want: replace},
		{replicas: 3, nodes: 3, offline: 2, want: both},
		{replicas: 3, nodes: 5, offline: 2, want: both}, // the voters have a quorum, but some partitions do not
		{replicas: 5, nodes: 5, offline: 2, want: replace},
		{replicas: 2, nodes: 2, offline: 1, want: alone},
		{replicas: 2, nodes: 3, offline: 1, want: alone},
		{replicas: 1, nodes: 3, offline: 1, want: alone},
	} {
		c := clusterOf(t, tc.replicas, []string{"a", "b", "c", "d", "e"}[:tc.nodes]...)
		for i := range tc.offline {
			changeNode(&c, i+1, down)
		}
		got := layoutWarnings(healthyProcess, c).String()
		for _, advice := range []string{replace, alone, both} {
			if strings.Contains(got, advice) != (advice == tc.want) {
				t.Errorf("%+v: %s", tc, got)
			}
		}
	}
}

// The removal of a node without a new machine is advised only where granary node remove accepts it.
func TestRemovalIsAdvisedOnlyIfAccepted(t *testing.T) {
	for _, tc := range []struct {
		replicas, dataFragments, nodes, offline int
		isAdvised                               bool
	}{
		{replicas: 3, nodes: 3, offline: 1, isAdvised: true},
		{replicas: 3, dataFragments: 2, nodes: 3, offline: 1},
		{replicas: 3, dataFragments: 2, nodes: 4, offline: 1, isAdvised: true},
		{replicas: 5, nodes: 5, offline: 2},
		{replicas: 5, nodes: 6, offline: 2, isAdvised: true},
	} {
		c := clusterOf(t, tc.replicas, []string{"a", "b", "c", "d", "e", "f"}[:tc.nodes]...)
		for i := range tc.offline {
			changeNode(&c, i+1, down)
		}
		c.Layout.Params.Data = tc.dataFragments
		got := layoutWarnings(healthyProcess, c).String()
		if strings.Contains(got, "`granary node remove aiaaaaaa` on a storage node") != tc.isAdvised {
			t.Errorf("%+v: %s", tc, got)
		}

		c.Nodes[1].Lost = true
		if got := lostNodeWarning(c, c.Nodes[1]).Remedy; strings.Contains(got, "if you have any") != tc.isAdvised {
			t.Errorf("%+v, after the loss was accepted: %s", tc, got)
		}
	}
}

// Only a node that stores data, or is about to, makes the lack of encryption on the others a warning.
func TestEncryptionWarningIgnoresFormerNodes(t *testing.T) {
	for name, n := range map[string]membership.NodeStatus{
		"joined":  {Capacity: 1},
		"retired": {},
		"removed": {Partitions: 1, Removed: true, Lost: true},
	} {
		c := clusterOf(t, 2, "paris", "lyon")
		n.Member.Encrypted = true
		c.Nodes = append(c.Nodes, n)
		got := layoutWarnings(healthyProcess, c).String()
		if strings.Contains(got, "without encryption") != (name == "joined") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// TestDuplicateNodeNames checks the warning about duplicate node names, and that a removed node's name can be reused.
func TestDuplicateNodeNames(t *testing.T) {
	for _, removed := range []bool{false, true} {
		text := DuplicateNameWarnings([]Node{{ID: "a", Name: "attic"}, {ID: "b", Name: "attic", Removed: removed}})
		if strings.Contains(text.String(), "nodes a and b share the name attic") == removed {
			t.Errorf("removed %v: %q", removed, text)
		}
	}
}

func TestMigrationProgress(t *testing.T) {
	c := clusterOf(t, 2, "paris", "lyon")
	c.Change = &migration.Progress{From: 1, To: 2, Partitions: 9, Readable: 3, Retired: 1, Syncing: []rt.NodeID{{2}}}
	want := &MigrationProgress{
		From:         1,
		To:           2,
		Parts:        9,
		Readable:     3,
		Retired:      1,
		Syncing:      []string{"lyon-2"},
		Transferring: []string{},
		Fencing:      []string{},
	}
	if d := cmp.Diff(want, migrationProgress(c, health.MigrationEstimate{})); d != "" {
		t.Errorf("(-want +got):\n%s", d)
	}
}

// A node whose transfers fail cannot tell whether its peers have a block, so its report is no reason to delete objects.
func TestFailingTransfersAreNotReportedAsLoss(t *testing.T) {
	reporter := rt.NodeID{1}
	peer := rt.NodeID{2}
	other := rt.NodeID{3}
	for link, wantLoss := range map[membership.FailingLink]bool{
		{From: reporter, To: peer}:                 false,
		{From: peer, To: reporter}:                 false,
		{From: peer, To: other}:                    true,
		{From: reporter, To: peer, OnlySync: true}: true,
	} {
		c := membership.Status{FailingLinks: []membership.FailingLink{link}}
		list := describeFaults("a", health.DataFaults{BlocksUnavailable: true}, false, hasFailingTransfers(c, reporter))
		summary := summarizeHealth(Report{Ready: true, Warnings: list}, healthFacts{})
		claimsLoss := strings.Contains(strings.Join(summary.Reasons, "; "), "no reachable node")
		advisesDeletion := strings.Contains(list.String(), "delete")
		if summary.State != Degraded || claimsLoss != wantLoss || advisesDeletion != wantLoss {
			t.Errorf("%+v: %v, with the warnings %q", link, summary, list)
		}
	}
}

// A node that is full only for lack of a disk needs that disk back, and neither less data nor a lower capacity.
func TestSpaceAdviceWithFailedDisk(t *testing.T) {
	for _, test := range []struct {
		disks     membership.DiskState
		used      int64
		wantMount bool
	}{
		{disks: membership.DisksFailed, used: 4e6, wantMount: true},
		{disks: membership.DisksFailed, used: 79e8},
		{disks: membership.DisksFull, used: 4e6},
	} {
		c := clusterOf(t, 2, "paris", "lyon")
		c.Nodes[1].Disks = test.disks
		usage := health.SpaceUsage{Capacity: 8e9, Used: test.used, Percent: 100}
		got := SpaceWarnings(c, []health.NodeSpace{{ID: c.Nodes[1].ID.String(), SpaceUsage: usage}}, nil).String()
		shrinks := strings.Contains(got, "delete data") || strings.Contains(got, "--capacity")
		if strings.Contains(got, "First mount") != test.wantMount || shrinks == test.wantMount {
			t.Errorf("%+v: %s", test, got)
		}
	}
}

// layout apply would include whatever is staged. The role of a node that waits for the switch to three replicas must be
// set aside and then restored.
func TestSpaceAdviceNamesStagedChanges(t *testing.T) {
	newcomer := rt.NodeID{9}
	for _, test := range []struct{ isStaged, isWaiting bool }{{}, {isStaged: true}, {isStaged: true, isWaiting: true}} {
		c := clusterOf(t, 1, "paris")
		if test.isStaged {
			c.Pending = []layout.RoleChange{{Node: newcomer, To: &layout.Role{Zone: "lyon", Capacity: 8e9}}}
		}
		if test.isWaiting {
			c.Growth = &membership.AutoGrowthStatus{Missing: 1}
		}
		usage := health.SpaceUsage{Capacity: 8e9, Used: 8e9, Percent: 100}
		got := SpaceWarnings(c, []health.NodeSpace{{ID: c.Nodes[0].ID.String(), SpaceUsage: usage}}, nil).String()
		restoresRole := strings.Contains(got, "layout assign "+newcomer.Short()+" --zone lyon --capacity 8000M`")
		if strings.Contains(got, "`granary layout revert`") != test.isStaged || restoresRole != test.isWaiting {
			t.Errorf("%+v: %s", test, got)
		}
	}
}

// Without a quorum, deletions and layout changes fail, so only more room helps a node that cannot finish syncing.
func TestSpaceAdviceWithoutQuorum(t *testing.T) {
	for _, complete := range []int{1, 2} {
		c := clusterOf(t, 3, "paris", "lyon", "nice")
		c.Nodes[1].Synced, c.Nodes[1].Disks = 0, membership.NoRoomForRows
		c.Copies, c.PendingParams = make([]int, 4), true
		c.Copies[complete] = c.Params.Partitions
		for _, diskFree := range []int64{0, 9e9} {
			usage := health.SpaceUsage{Capacity: 8e9, Used: 8e9, DiskFree: diskFree, Percent: 100}
			got := SpaceWarnings(c, []health.NodeSpace{{ID: c.Nodes[0].ID.String(), SpaceUsage: usage}}, nil).String()
			needsQuorum := strings.Contains(got, "delete data") || strings.Contains(got, "granary layout")
			if needsQuorum != (complete == 2) || strings.Contains(got, "ways: .") {
				t.Errorf("%d complete replicas, %d bytes free: %s", complete, diskFree, got)
			}
		}
	}
}

// Gateways do not count toward the switch to three replicas, so the advice includes the command that assigns a role.
func TestSingleReplicaAdviceWithGateway(t *testing.T) {
	c := clusterOf(t, 1, "paris")
	c.Growth = &membership.AutoGrowthStatus{Missing: 2}
	for _, want := range []bool{false, true} {
		if got := singleReplicaWarnings(c).String(); strings.Contains(got, "granary layout assign") != want {
			t.Errorf("%d nodes: %s", len(c.Nodes), got)
		}
		c.Nodes = append(c.Nodes, membership.NodeStatus{ID: rt.NodeID{9}, Connected: true})
	}
}

// The first remedy is the one that fits what the node knows about its disk.
func TestSpaceAdviceBeginsWithTheCause(t *testing.T) {
	for want, test := range map[string]struct {
		capacity, diskFree int64
		fileSystem         nodeinfo.FileSystem
	}{
		"take about 7.0 GB of the disk, and granary only 2.0 GB. Make room in one of these ways: remove the files": {
			capacity:   9e9,
			fileSystem: nodeinfo.FileSystem{Used: 9e9},
		},
		"largest buckets); or stop it, move its data directory and blocks to a larger disk": {
			capacity:   9e9,
			fileSystem: nodeinfo.FileSystem{Used: 9e9},
		},
		"ways: delete data": {
			capacity:   9e9,
			fileSystem: nodeinfo.FileSystem{Used: 21e8},
		},
		"ways: delete snapshots of the file system at /tank": {
			capacity:   9e9,
			fileSystem: nodeinfo.FileSystem{MountPoint: "/tank", Used: 21e8, SnapshotCommand: "zfs list -o space"},
		},
		"ways: lower data.reserve": {
			capacity:   9e9,
			fileSystem: nodeinfo.FileSystem{Used: 21e8, ConfiguredReserve: 7e9},
		},
		"ways: raise its capacity with `granary layout assign aeaaaaaa --capacity 7000M`": {
			capacity:   2e9,
			diskFree:   5e9,
			fileSystem: nodeinfo.FileSystem{Used: 90e9},
		},
	} {
		c := clusterOf(t, 1, "paris")
		test.fileSystem.HoldsBlocks = true
		process := nodeinfo.Process{
			MeasureFileSystems: func() []nodeinfo.FileSystem { return []nodeinfo.FileSystem{test.fileSystem} },
		}
		usage := health.SpaceUsage{Capacity: test.capacity, Used: 2e9, DiskFree: test.diskFree, Percent: 100}
		got := SpaceWarnings(c, []health.NodeSpace{{ID: c.Nodes[0].ID.String(), SpaceUsage: usage}}, &process)
		if !strings.Contains(got.String(), want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
