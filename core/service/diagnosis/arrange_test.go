package diagnosis

import (
	"slices"
	"strings"
	"testing"

	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
)

func TestOneWarningForEachCause(t *testing.T) {
	var f nodeinfo.Process
	var c membership.Status
	var space []health.NodeSpace
	fillNode := func(i int) {
		usage := health.SpaceUsage{Capacity: 8e9, Used: 4e9, Percent: 100}
		space = append(space, health.NodeSpace{ID: c.Nodes[i].ID.String(), SpaceUsage: usage})
	}
	for name, test := range map[string]struct {
		change  func()
		want    []string // severity and kind of the warnings that are shown
		inFirst string
	}{
		"full disk": {
			change: func() {
				f.DiskFree = 0
				f.MetadataFull = "no space"
				f.SnapshotsStarved = true
				fillNode(0)
			},
			want:    []string{"critical disk-full"},
			inFirst: "add a disk",
		},
		"another node is full too": {
			change: func() {
				f.DiskFree = 0
				fillNode(1)
			},
			want: []string{"critical disk-full", "warning node-nearly-full"},
		},
		"full for lack of a disk": {
			change: func() {
				f.DiskFaults = []nodeinfo.DiskFault{{Path: "/mnt/a", Kind: nodeinfo.DiskAbsent}}
				c.Nodes[0].Disks = membership.DisksFailed
				fillNode(0)
			},
			want: []string{"critical disk-failed"},
		},
		"offline node and a risky setting": {
			change: func() {
				f.S3Plain, f.K2VPlain = true, true
				c.Copies = []int{0, 8}
				c.Nodes[1].Connected = false
				c.Undecided = "zone lyon is missing"
			},
			want:    []string{"critical node-offline", "warning plain-http"},
			inFirst: "the layout cannot be changed",
		},
		"single node": {
			change: func() { c = clusterOf(t, 1, "paris") },
			want:   []string{"note single-replica"},
		},
		"one replica on two nodes": {
			change: func() { c.Layout.Params.Replicas = 1 },
			want:   []string{"warning single-replica"},
		},
	} {
		f = healthyProcess
		c = clusterOf(t, 2, "paris", "lyon")
		space = nil
		test.change()
		local := processWarnings(f, c).ObservedBy(c.Nodes[0].ID.String())
		collected := slices.Concat(local, layoutWarnings(f, c), SpaceWarnings(c, space, nil))
		list := arrangeWarnings(collected, strings.ToUpper)

		var shown []string
		for _, w := range list {
			if w.PartOf == "" {
				shown = append(shown, w.Severity+" "+w.Kind)
			}
		}
		if !slices.Equal(shown, test.want) || !strings.Contains(list[0].JoinFields(), test.inFirst) {
			t.Errorf("%s: got %q, want %q with %q in: %s", name, shown, test.want, test.inFirst, list[0].JoinFields())
		}
		if len(list) != len(collected) {
			t.Errorf("%s: programs see only %d of %d warnings", name, len(list), len(collected))
		}
	}
}

func TestOnlyReplicatedNodeIsToldToRebuild(t *testing.T) {
	for replicas, want := range map[int]bool{1: false, 2: true} {
		c := clusterOf(t, replicas, "paris", "lyon")
		c.Date.StampLead = 2 * stampLeadWarn
		if remedy := dateWarnings(c)[0].Remedy; strings.Contains(remedy, "rebuild") != want {
			t.Errorf("with %d replicas: %s", replicas, remedy)
		}
	}
}

// Each list has one cause, whose remedy must not be mixed with that of its symptoms.
func TestSymptomsDoNotAddConflictingAdvice(t *testing.T) {
	for _, kinds := range [][]string{
		{warning.DiskFailed, warning.BlocksUnavailable, warning.ObjectsUnreadable, warning.DiskReadErrors,
			warning.PackUnreadable, warning.FreeSpaceUnknown, warning.SnapshotFailed},
		{warning.BackupFailed, warning.BackupJobFailed, warning.BackupPruneFailed, warning.BackupLocal},
	} {
		var collected health.Warnings
		for _, kind := range slices.Backward(kinds) {
			collected.Add(health.Warning{Kind: kind, Title: kind, Remedy: "Repair " + kind})
		}
		shown := slices.DeleteFunc(arrangeWarnings(collected, strings.ToUpper), func(w health.Warning) bool {
			return w.PartOf != ""
		})
		if len(shown) != 1 || shown[0].Remedy != "Repair "+kinds[0] {
			t.Errorf("%v are shown as %+v", kinds, shown)
		}
	}
}

// A node that checks its blocks again, as after a restart, does not hide the loss that another node has confirmed.
func TestRecheckDoesNotHideLossOfAnotherNode(t *testing.T) {
	var rechecking, confirmed health.Warnings
	rechecking.Add(unavailableBlocksWarning("1 block", 1, true, false))
	confirmed.Add(unavailableBlocksWarning("1 block", 1, false, false))
	list := arrangeWarnings(slices.Concat(rechecking.ObservedBy("a"), confirmed.ObservedBy("b")), strings.ToUpper)

	if !slices.ContainsFunc(list, func(w health.Warning) bool { return w.Node == "b" && w.PartOf == "" }) {
		t.Errorf("the loss is not shown: %+v", list)
	}
	if reasons := listFaults(list); !slices.Contains(reasons, warning.Lookup(warning.BlocksUnavailable).Fault) {
		t.Errorf("the health gives only the reasons %q", reasons)
	}
}

// A union on any node may hide the data that another one misses.
func TestUnionAddsCautionToLosses(t *testing.T) {
	var lost, union health.Warnings
	lost.Add(unavailableBlocksWarning("1 block", 1, false, false))
	union.Add(health.Warning{Kind: warning.DiskUnion, Title: "this node keeps data on a union of disks"})

	for want, others := range map[string]health.Warnings{DataLost: nil, DataUnavailable: union.ObservedBy("b")} {
		list := arrangeWarnings(slices.Concat(lost.ObservedBy("a"), others), strings.ToUpper)
		hasCaution := strings.HasPrefix(list[0].Remedy, health.UnionCaution)
		got := judgeUnreadableData(Report{Warnings: list}, healthFacts{})
		if got != want || hasCaution != (others != nil) {
			t.Errorf("the data is %s, want %s; the remedy is %q", got, want, list[0].Remedy)
		}
	}
}
