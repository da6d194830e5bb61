package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"granary/bench/history"
	"granary/sim/check"
)

// carelessStore serves one bucket. It ignores conditions, and its listings show only somebody else's object.
type carelessStore struct {
	url       string
	putStatus func() int // the status of a PUT, which takes effect regardless

	mu      sync.Mutex
	objects map[string][]byte
}

func startCarelessStore(t *testing.T, putStatus func() int) *carelessStore {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	s := &carelessStore{putStatus: putStatus, objects: map[string][]byte{"precious": nil}}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s *carelessStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch key := strings.TrimPrefix(r.URL.Path, "/bucket/"); {
	case r.URL.Query().Has("versioning"):
		fmt.Fprint(w, "<VersioningConfiguration/>")
	case key == "":
		fmt.Fprint(w, "<ListBucketResult><Contents><Key>precious</Key></Contents></ListBucketResult>")
	case r.Method == http.MethodPut:
		s.objects[key], _ = io.ReadAll(r.Body)
		w.WriteHeader(s.putStatus())
	case r.Method == http.MethodDelete:
		delete(s.objects, key)
		w.WriteHeader(http.StatusNoContent)
	default:
		w.Header().Set("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
		w.Write(s.objects[key])
	}
}

// runOneRound runs the command for the first round of the workload, in which all clients create the same key. It
// verifies the cleanup, and returns the report.
func (s *carelessStore) runOneRound(ctx context.Context, t *testing.T) (string, error) {
	var output strings.Builder
	err := run(ctx, []string{"-endpoints", s.url, "-bucket=bucket", "-duration=1ms", "-settle=0", "-out", t.TempDir()},
		&output)
	s.mu.Lock()
	defer s.mu.Unlock()
	if keys := slices.Sorted(maps.Keys(s.objects)); !slices.Equal(keys, []string{"precious"}) {
		t.Errorf("the bucket holds %q after the run", keys)
	}
	return output.String(), err
}

func TestEndpointsAreCheckedAndCleanedUp(t *testing.T) {
	output, err := startCarelessStore(t, func() int { return http.StatusOK }).runOneRound(t.Context(), t)
	if err != nil || readCell(t, output, twoWinners) != 1 || readCell(t, output, invalid) != 0 {
		t.Errorf("want two winners, valid reads and no error, got %v and:\n%s", err, output)
	}
}

func TestInterruptedRunCleansUp(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s := startCarelessStore(t, func() int { cancel(); return http.StatusOK })
	if _, err := s.runOneRound(ctx, t); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want a cancellation", err)
	}
}

func TestAnyFailedWriteMayHaveTakenEffect(t *testing.T) {
	for _, status := range []int{400, 409, 412, 500, 503} {
		client, err := newClient(startCarelessStore(t, func() int { return status }).url)
		if err != nil {
			t.Fatal(err)
		}
		w := workload{
			target:   target{nodes: []endpoint{{Core: client}}, bucket: "bucket", written: new(sync.Map)},
			recorder: history.NewRecorder(),
		}
		w.put(t.Context(), 0, "k", smallSize, &version{})
		if op := w.recorder.Snapshot().Ops[0]; op.Outcome != check.Unknown {
			t.Errorf("status %d: recorded %v", status, op)
		}
	}
}

func TestInvalidCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"http://host":                                    "unexpected argument",
		"-runs 0":                                        "must be positive",
		"-endpoints http://host":                         "given together",
		"-endpoints host:9000 -bucket b":                 "want http://",
		"-endpoints http://host/path -bucket b":          "want http://",
		"-endpoints http://host -bucket b -minio x":      "starts no cluster",
		"-endpoints http://host -bucket b -only cut-off": "injects faults",
	} {
		err := run(t.Context(), append([]string{"-out", t.TempDir()}, strings.Fields(line)...), io.Discard)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}
