package integration

import (
	"regexp"
	"strings"
	"testing"
	"time"
)

// While two of three nodes are down, only an operator is told which.
func TestErrorsNameNoNode(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	c.expect(200, "PUT", "/photos/a", []byte("photo"))
	for _, m := range w.Machines[1:] {
		w.Crash(m)
	}
	hasRequestID := regexp.MustCompile(`<RequestId>[0-9A-F]{16}<`).MatchString
	for range 2 { // with the lease, and without it
		for _, method := range []string{"GET", "PUT"} {
			text := c.expect(503, method, "/photos/a", nil).Body.String()
			if !hasRequestID(text) || strings.Contains(text, w.Machines[1].Name) || strings.Contains(text, "zone ") {
				t.Errorf("%s: the client is told %s", method, text)
			}
		}
		w.mustRun(t, time.Minute)
	}
	_, text := sendAdminRequest(t, w, 0, "POST", "/v1/keys", "{}", nil)
	if !strings.Contains(text, w.Machines[1].Name) {
		t.Errorf("the operator is told only %s", text)
	}
}
