package admin_test

import (
	"net/http"
	"slices"
	"testing"

	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/route"
)

func TestJobs(t *testing.T) {
	w := newCluster(t)
	sample := w.Machines[0].Node.Jobs().NewJob("sample", "blocks")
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
