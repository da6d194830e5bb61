package cli

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

// The status marks a destination that has refused a test, although no alert is waiting, until it accepts a message.
func TestStatusMarksFailingAlertDestination(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	var isFixed atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isFixed.Load() || r.URL.Path != "/topic" {
			w.WriteHeader(http.StatusForbidden)
		}
		w.Write([]byte("{}"))
	}))
	defer server.Close()

	s.startSingleNode("alpha")
	s.run("granary alert add phone 'ntfy://" + server.Listener.Addr().String() + "/topic/?scheme=http'")
	s.run("! granary alert test phone")
	s.find(`alerts +configured for phone \(failing\)`, "granary status")
	s.find(`last test from node \S+ has failed`, "granary status --json")

	isFixed.Store(true)
	s.run("granary alert test phone")
	s.find(`alerts +configured for phone\n`, "granary status")
}
