package importer

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/internal/system/sched"
)

// Versioning is enabled once per run even if it seems to be enabled. A key that may not do so can still import.
func TestEnablingOfVersioningIsRepeated(t *testing.T) {
	for status, wantUnverified := range map[int]int{http.StatusOK: 0, http.StatusForbidden: 1} {
		var requests atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			w.WriteHeader(status)
		}))
		defer server.Close()

		task := BucketTask{To: &Bucket{Bucket: s3client.Bucket{
			Env:      sched.New(rt.NodeID{}, sched.Options{}),
			HTTP:     server.Client(),
			Endpoint: server.URL,
			Name:     "b",
			Key:      "key",
			Secret:   "secret",
		}}}
		for range 2 {
			err := task.setVersioning(t.Context(), s3client.VersioningEnabled, s3client.VersioningEnabled)
			if err != nil {
				t.Errorf("status %d: %v", status, err)
			}
		}
		if requests.Load() != 1 || len(task.report.Unverified) != wantUnverified {
			t.Errorf("status %d: %d requests; not verified: %q", status, requests.Load(), task.report.Unverified)
		}
	}
}
