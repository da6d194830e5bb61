package s3

import (
	"net/http"
	"testing"
	"time"

	"granary/core/api/s3/internal/operation"
)

// The credentials and the region with which RequestsOfAllOperations signs.
const TestKeyID, TestSecret, TestRegion = adminKey, "admin-secret", region

// RequestsOfAllOperations returns a request for each implemented operation, by the operation's name. The requests
// address the bucket "bucket" and pass routing and authorization, but need not be valid otherwise.
func RequestsOfAllOperations(t *testing.T, now time.Time) map[string]*http.Request {
	w := newWorld(t)
	w.env.wall = now
	requests := map[string]*http.Request{}
	for _, op := range operation.Implemented() {
		requests[op.Name] = w.request(askFor(op))
	}
	requests["PostObject"] = w.form(formAsk{fields: []string{"key=up/key"}})
	return requests
}
