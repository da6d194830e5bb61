package multipart

import (
	"net/http"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/operation"
)

// Handlers serves the operations on multipart uploads.
type Handlers struct {
	Ingester *ingest.Ingester
}

// Routes returns the routes of the package's operations.
func (h *Handlers) Routes() []access.Route {
	return []access.Route{
		access.NewRoute(operation.ListMultipartUploads, listUploads),
		access.NewRoute(operation.CreateMultipartUpload, h.createUpload),
		access.NewRoute(operation.UploadPart, h.uploadPart),
		access.NewRoute(operation.UploadPartCopy, h.uploadPartCopy),
		access.NewRoute(operation.CompleteMultipartUpload, h.completeUpload),
		access.NewEmptyRoute(operation.AbortMultipartUpload, http.StatusNoContent, abortUpload),
		access.NewRoute(operation.ListParts, h.listParts),
	}
}
