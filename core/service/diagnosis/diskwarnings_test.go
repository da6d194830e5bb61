package diagnosis

import (
	"strings"
	"testing"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/service/nodeinfo"
)

// Each disk fault has one warning, which mentions other nodes only if they have replicas.
func TestDiskWarnings(t *testing.T) {
	const failed, unusable = membership.DisksFailed, membership.DisksFailed | membership.NoUsableDisk
	for _, test := range []struct {
		fault      nodeinfo.DiskFaultKind
		last       bool // no other disk is writable
		replicas   int
		kind, text string
		state      membership.DiskState
	}{
		{fault: nodeinfo.DiskAbsent, replicas: 3, kind: "disk-failed", text: "fetched from other nodes", state: failed},
		{
			fault:    nodeinfo.DiskAbsent,
			last:     true,
			replicas: 3,
			kind:     "disk-failed",
			text:     "other nodes serve",
			state:    unusable,
		},
		{fault: nodeinfo.DiskAbsent, replicas: 1, kind: "disk-failed", text: "adopt /mnt/a`", state: failed},
		{fault: nodeinfo.DiskBroken, replicas: 1, kind: "disk-failed", text: "no other replica", state: failed},
		{fault: nodeinfo.DiskReadOnly, replicas: 1, kind: "disk-read-only", text: "go to other disks", state: failed},
		{
			fault:    nodeinfo.DiskReadOnly,
			last:     true,
			replicas: 1,
			kind:     "disk-read-only",
			text:     "cannot store",
			state:    unusable,
		},
		{fault: nodeinfo.DiskOutOfInodes, replicas: 1, kind: "disk-out-of-inodes", text: "df -i"},
		{fault: nodeinfo.DiskFileUnreadable, replicas: 1, kind: "disk-permissions", text: "chown", state: failed},
		{fault: nodeinfo.DataDirLost, replicas: 1, kind: "disk-failed", text: "cannot work without", state: unusable},
		{fault: nodeinfo.DataDirReadOnly, replicas: 1, kind: "disk-read-only", text: "read-write", state: unusable},
	} {
		f := nodeinfo.Process{
			DiskFaults:     []nodeinfo.DiskFault{{Path: "/mnt/a", Kind: test.fault}},
			NoWritableDisk: test.last,
		}
		version := &layout.Version{Params: layout.Params{Replicas: test.replicas}}
		list := diskWarnings(f, membership.Status{Layout: version})
		if len(list) != 1 || list[0].Kind != test.kind || !strings.Contains(list[0].Text, test.text) ||
			strings.Contains(list[0].Text, "%!") || f.DiskState() != test.state ||
			(test.replicas == 1 && strings.Contains(list[0].Text, "other nodes")) {
			t.Errorf("%+v: state %b, warnings %+v", test, f.DiskState(), list)
		}
	}
}

// While a cluster shrinks to one replica, a backup is not the only source of the blocks of a dead disk.
func TestDiskReplacementAdviceWhileShrinking(t *testing.T) {
	f := nodeinfo.Process{DiskFaults: []nodeinfo.DiskFault{{Path: "/mnt/a", Kind: nodeinfo.DiskBroken}}}
	for _, replicasBefore := range []int{1, 2} {
		c := clusterOf(t, 1, "paris")
		c.Before = &layout.Version{Params: layout.Params{Replicas: replicasBefore}}
		if got := diskWarnings(f, c).String(); strings.Contains(got, "are leaving") != (replicasBefore > 1) {
			t.Errorf("%d replicas before: %s", replicasBefore, got)
		}
	}
}
