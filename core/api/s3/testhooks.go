package s3

import (
	"net/http"

	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/zipdownload"
	"granary/core/lib/limit"
)

// RouteForTest parses a request and selects its operation, as the endpoint does before it authenticates the
// request.
func RouteForTest(h *Handler, w http.ResponseWriter, in *http.Request) (*request.Request, error) {
	r := h.newExchange(w, in).r
	if err := r.ParseTarget(); err != nil {
		return r, err
	}
	return r, r.SelectOperation()
}

// AnonymousRequestsForTest returns the semaphore that enforces unsignedMax.
func AnonymousRequestsForTest(h *Handler) *limit.Semaphore { return h.unsigned }

// ZipMemoryForTest returns the memory budgets of ZIP downloads.
func ZipMemoryForTest(h *Handler) *zipdownload.Memory { return h.zipMemory }

// BucketCreationsForTest returns the semaphore that counts the running CreateBucket requests.
func BucketCreationsForTest(h *Handler) *limit.Semaphore { return h.creating }
