package admin_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/cluster/membership"
	"granary/core/lib/job"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/store/table/gc"
)

// TestStatusWarnings checks that the status has no warning without a cause, and collects those of each source. The
// tests of package statusapi cover the individual warnings.
func TestStatusWarnings(t *testing.T) {
	w := newClusterOfThree(t)
	w.process.S3TLS = true
	if s := w.status(); len(s.Warnings) > 0 || s.S3.Endpoint != "https://127.0.0.1:3900" {
		t.Errorf("warnings %q, endpoint %q", s.Warnings, s.S3.Endpoint)
	}

	w.Machines[0].SetWallOffset(2 * time.Second)
	w.wait(time.Minute)
	if s := w.status(); !strings.Contains(s.Warnings.String(), "off by 2s") {
		t.Errorf("with a wrong clock: %q", s.Warnings)
	}

	w.Kill(w.Machines[2])
	w.wait(time.Minute)
	w.process.MetadataFsync = false
	w.process.Disks = []nodeinfo.Disk{{Path: "/mnt/a"}, {Path: "/mnt/b", Error: "is it mounted?"}}
	w.process.DiskFaults = []nodeinfo.DiskFault{{Path: "/mnt/b", Kind: nodeinfo.DiskAbsent, Cause: "is it mounted?"}}
	w.Machines[1].Node.Cluster().Disks().SetDiskState(w.Machines[1].ID, membership.DisksFull)
	w.wait(10 * time.Second)
	collector := w.Machines[0].Node.Jobs().NewJob(job.Spec{Name: gc.JobName, Unit: "prefixes"})
	collector.SetError(errors.New("node-c does not answer"))
	s := w.status()
	for _, want := range []string{"third (zone lille) is offline", "metadata.fsync is off",
		"/mnt/b is offline", "a disk of node there is full", "collection reports: node-c does not answer"} {
		if !strings.Contains(s.Warnings.String(), want) {
			t.Errorf("the status does not warn of %q: %q", want, s.Warnings)
		}
	}
	if len(s.Storage.Disks) != 2 || s.FaultTolerance.Survives != "nothing" {
		t.Errorf("disks %+v, fault tolerance %+v", s.Storage.Disks, s.FaultTolerance)
	}
}

// TestAcceptLoss checks that marking a node lost requires confirmation, that the node then no longer counts as
// offline, and that staged changes do not count yet.
func TestAcceptLoss(t *testing.T) {
	w := newCluster(t).stopOthers()
	if code, text := w.do("POST", "/v1/nodes/there/accept-loss", "{}", nil); code != 400 ||
		!strings.Contains(text, "permanently") {
		t.Errorf("without yes: %d %s", code, text)
	}
	w.must("POST", "/v1/nodes/there/accept-loss", `{"yes":true}`, nil)
	w.must("POST", "/v1/layout/params", `{"replicas":1}`, nil)
	s := w.status()
	for kind, want := range map[string]bool{"node-lost": true, "node-offline": false, "single-replica": false} {
		if slices.ContainsFunc(s.Warnings, func(w health.Warning) bool { return w.Kind == kind }) != want {
			t.Errorf("want the warning %s: %v; got %q", kind, want, s.Warnings)
		}
	}
	if s.Cluster.Replicas != 2 {
		t.Errorf("%d replicas, where the live layout has 2", s.Cluster.Replicas)
	}
}

// TestStopCheckSelectsNodes checks which nodes each query asks about.
func TestStopCheckSelectsNodes(t *testing.T) {
	w := startNodes(t, options(3, "a@paris", "b@paris", "c@lyon")).form()
	w.wait(time.Minute)
	for query, want := range map[string]string{
		"":            "[a] true",
		"?node=b":     "[b] true",
		"?zone=Lyon":  "[c] true",
		"?zone=paris": "[a b] false",
	} {
		var got diagnosis.StopCheck
		w.must("GET", "/v1/ok-to-stop"+query, "", &got)
		if fmt.Sprint(slices.Sorted(slices.Values(got.Nodes)), got.OKToStop) != want {
			t.Errorf("%s: %+v, want %s", query, got, want)
		}
	}
	for query, want := range map[string]int{"?zone=nice": 404, "?node=x": 404, "?node=a&zone=paris": 400} {
		if code, text := w.do("GET", "/v1/ok-to-stop"+query, "", nil); code != want {
			t.Errorf("%s: %d %s", query, code, text)
		}
	}
}

// A removed node reports its removal, and not the members that refuse it, even if it was off at the time.
func TestStatusOfRemovedNode(t *testing.T) {
	for isNotified, want := range map[bool]string{true: "has been removed", false: "has probably been removed"} {
		w := startNodes(t, options(3, "a@paris", "b@lyon", "c@lille", "d@nice")).form()
		w.wait(time.Minute)
		removed := w.Machines[3]
		if !isNotified {
			w.Kill(removed)
		}
		w.must("POST", "/v1/nodes/d/remove-now", "", nil)
		if !isNotified {
			w.wait(time.Minute)
			w.Boot(removed)
		}
		w.wait(time.Minute)
		w.reconfigure(func(*admin.Config) {}) // for the restarted node

		w.at = 3
		h := w.status().Health
		reasons := strings.Join(h.Reasons, "; ")
		if h.State != diagnosis.Offline || !strings.Contains(reasons, want) || strings.Contains(reasons, "offline") {
			t.Errorf("notified %v: %+v", isNotified, h)
		}
	}
}
