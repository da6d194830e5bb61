package world

import (
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
)

func TestOfflineNodeIsShownWithItsConnectionError(t *testing.T) {
	w, c := withBucket(t, natOptions("ooo"))
	expectReason := func(want string) {
		t.Helper()
		w.mustRun(t, 20*time.Second)
		s, got := answerOf[statusapi.Status](c, "GET", "/v1/status", ""), ""
		for _, n := range s.Nodes {
			got += n.ConnectionError
		}
		if !strings.Contains(got, want) || (got == "") != (want == "") || !strings.Contains(s.Warnings.String(), got) {
			t.Errorf("connection error %q, want %q; warnings: %s", got, want, s.Warnings)
		}
	}

	m := w.Machines[2]
	w.Kill(m)
	expectReason("connection refused")
	w.BootIfDown(m)
	expectReason("")
	c.ok(w.Net.Model().Isolate(m.Name))
	expectReason("deadline exceeded")
}
