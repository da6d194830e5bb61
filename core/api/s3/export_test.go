package s3

import (
	"net/http"
	"net/http/httptest"

	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/zipdownload"
	"granary/core/lib/limit"
)

// Route parses a request and selects its operation, as the endpoint does before it authenticates the request.
func (h *Handler) Route(in *http.Request) (*request.Request, error) {
	r := h.newExchange(httptest.NewRecorder(), in).r
	if err := r.ParseTarget(); err != nil {
		return r, err
	}
	return r, r.SelectOperation()
}

// AnonymousRequests returns the semaphore that enforces Config.UnsignedMax.
func (h *Handler) AnonymousRequests() *limit.Semaphore { return h.unsigned }

// ZipMemory returns the memory budgets of ZIP downloads.
func (h *Handler) ZipMemory() *zipdownload.Memory { return h.zipMemory }

// BucketCreations returns the semaphore that counts the running CreateBucket requests.
func (h *Handler) BucketCreations() *limit.Semaphore { return h.creating }
