package admin

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/store/table/gc"
)

func TestJobs(t *testing.T) {
	w := newWorld()
	scrub := w.jobs.NewJob("scrub", "blocks")
	scrub.BeginPass(10)
	scrub.AddDone(3)
	var list []monitorapi.Job
	w.must(t, "GET", "/v1/jobs", "", &list)
	if len(list) != 1 || list[0].Name != "scrub" || list[0].Unit != "blocks" || list[0].Done != 3 ||
		list[0].Total != 10 || list[0].Paused {
		t.Errorf("%+v", list)
	}
	var paused, resumed monitorapi.Job
	w.must(t, "POST", "/v1/jobs/scrub/pause", "", &paused)
	w.must(t, "POST", "/v1/jobs/scrub/resume", "", &resumed)
	if !paused.Paused || resumed.Paused {
		t.Errorf("%+v, then %+v", paused, resumed)
	}
	var quick monitorapi.Job
	w.must(t, "POST", "/v1/jobs/scrub/throttle", `{"bytes_per_second": 5000}`, &quick)
	if quick.Speed != 5000 || scrub.State().Speed != 5000 {
		t.Errorf("%+v", quick)
	}
	var refused route.Error
	if code, _ := w.do(t, "POST", "/v1/jobs/scrub/throttle", `{"bytes_per_second": -1}`, &refused); code !=
		http.StatusBadRequest || refused.Code != "invalid_speed_limit" {
		t.Errorf("%d %+v", code, refused)
	}
	code, _ := w.do(t, "POST", "/v1/jobs/scrubs/pause", "", &refused)
	if code != http.StatusNotFound || refused.Code != "no_such_job" || refused.Hint == "" {
		t.Errorf("%d %+v", code, refused)
	}
}

// TestReclaimNow checks that expedited garbage collection requires confirmation.
func TestReclaimNow(t *testing.T) {
	w := newWorld()
	var refused route.Error
	if code, _ := w.do(t, "POST", "/v1/gc", "{}", &refused); code != http.StatusBadRequest ||
		w.rows.collected != 0 {
		t.Errorf("without a yes: %d, %+v", code, refused)
	}
	w.must(t, "POST", "/v1/gc", `{"yes":true}`, nil)
	if w.rows.collected != 1 {
		t.Errorf("%d times", w.rows.collected)
	}
}

// TestStatusNamesNodeBlockingGC checks that the status names the node that blocks garbage collection.
func TestStatusNamesNodeBlockingGC(t *testing.T) {
	w := newWorld()
	var s statusapi.Status
	w.must(t, "GET", "/v1/status", "", &s)
	before := len(s.Warnings)
	w.jobs.NewJob(gc.JobName, "prefixes").SetError(errors.New("node-c does not answer"))
	w.must(t, "GET", "/v1/status", "", &s)
	if len(s.Warnings) != before+1 || !strings.Contains(s.Warnings.String(), "node-c") {
		t.Errorf("%q", s.Warnings)
	}
}
