package admin_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/route"
	"granary/core/lib/job"
)

func TestJobs(t *testing.T) {
	w := newCluster(t)
	sample := w.Machines[0].Node.Jobs().NewJob(job.Spec{Name: "sample", Unit: "blocks", CanThrottle: true})
	sample.BeginPass(10)
	sample.AddDone(3)
	var list []monitorapi.Job
	w.must("GET", "/v1/jobs", "", &list)
	list = slices.DeleteFunc(list, func(j monitorapi.Job) bool { return j.Name != "sample" })
	if len(list) != 1 || list[0].Unit != "blocks" || list[0].Done != 3 ||
		list[0].Total != 10 || list[0].Paused {
		t.Errorf("%+v", list)
	}
	var paused, resumed monitorapi.Job
	w.must("POST", "/v1/jobs/sample/pause", "", &paused)
	w.must("POST", "/v1/jobs/sample/resume", "", &resumed)
	if !paused.Paused || resumed.Paused {
		t.Errorf("%+v, then %+v", paused, resumed)
	}
	var quick monitorapi.Job
	w.must("POST", "/v1/jobs/sample/throttle", `{"bytes_per_second": 5000}`, &quick)
	if quick.Speed != 5000 || sample.State().Speed != 5000 {
		t.Errorf("%+v", quick)
	}
	var refused route.Error
	if code, _ := w.do("POST", "/v1/jobs/sample/throttle", `{"bytes_per_second": -1}`, &refused); code !=
		http.StatusBadRequest || refused.Code != "invalid_speed_limit" {
		t.Errorf("%d %+v", code, refused)
	}
	code, _ := w.do("POST", "/v1/jobs/samples/pause", "", &refused)
	if code != http.StatusNotFound || refused.Code != "no_such_job" || refused.Hint == "" {
		t.Errorf("%d %+v", code, refused)
	}
}

// A job that would ignore a speed limit refuses it, instead of showing it.
func TestThrottleRefusesIgnoredLimit(t *testing.T) {
	w := newCluster(t)
	const path = "/v1/jobs/row-repair/throttle"
	var refused route.Error
	code, _ := w.do("POST", path, `{"bytes_per_second": 1000}`, &refused)
	if code != http.StatusBadRequest || refused.Code != "invalid_speed_limit" {
		t.Errorf("%d %+v", code, refused)
	}
	if !strings.Contains(refused.Hint, "resync") || strings.Contains(refused.Hint, "row-repair") {
		t.Errorf("the hint is %q", refused.Hint)
	}
	if speed := w.Machines[0].Node.Jobs().Find("row-repair").State().Speed; speed != 0 {
		t.Errorf("the job shows a limit of %d", speed)
	}
	w.must("POST", path, `{"bytes_per_second": 0}`, nil)
}

// TestReclaimNow checks that expedited garbage collection requires confirmation.
func TestReclaimNow(t *testing.T) {
	w, asked := newCluster(t), 0
	w.intercept = func(method string) error {
		if method == "table.gc_expedite" {
			asked++
		}
		return nil
	}
	var refused route.Error
	if code, _ := w.do("POST", "/v1/gc", "{}", &refused); code != http.StatusBadRequest || asked != 0 {
		t.Errorf("without a yes: %d, %+v", code, refused)
	}
	w.must("POST", "/v1/gc", `{"yes":true}`, nil)
	if asked != 2 {
		t.Errorf("%d nodes were asked, want both", asked)
	}
}
