package mail

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/internal/system/sched"
)

// TestS3ArchiveNeedsProofOfAbsence checks that a file counts as missing only if the store itself says so.
func TestS3ArchiveNeedsProofOfAbsence(t *testing.T) {
	for body, isAbsent := range map[string]bool{
		"<Error><Code>NoSuchKey</Code></Error>":    true,
		"<Error><Code>NoSuchBucket</Code></Error>": false,
		"the proxy has no route":                   false,
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, body)
		}))
		t.Cleanup(server.Close)
		archive := &S3Archive{Bucket: s3client.Bucket{
			Env:      sched.New(rt.NodeID{}, sched.Options{}),
			HTTP:     server.Client(),
			Endpoint: server.URL,
			Name:     "backup",
			Key:      "GK",
			Secret:   "secret",
		}}

		if content, err := archive.Get(t.Context(), "file"); content != nil || (err == nil) != isAbsent {
			t.Errorf("Get after %q: %q, %v", body, content, err)
		}
		if err := archive.Delete(t.Context(), "file"); (err == nil) != isAbsent {
			t.Errorf("Delete after %q: %v", body, err)
		}
	}
}
