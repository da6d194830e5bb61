package objects

import (
	"net/http"

	"granary/core/api/audit"
	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/readthrough"
)

// Handlers serves the operations on objects.
type Handlers struct {
	Region   string
	Ingester *ingest.Ingester
	Imports  *readthrough.Sources
	// Audit, if not nil, receives an entry for each deletion that a request makes besides its own operation.
	Audit audit.Sink
}

// Routes returns the routes of the package's operations.
func (h *Handlers) Routes() []access.Route {
	return []access.Route{
		access.NewRoute(operation.ListObjects, h.listObjects),
		access.NewRoute(operation.ListObjectsV2, h.listObjectsV2),
		access.NewRoute(operation.ListObjectVersions, listVersions),
		access.NewRoute(operation.DeleteObjects, h.deleteObjects),

		access.NewRoute(operation.GetObject, getObject),
		access.NewRoute(operation.HeadObject, headObject),
		access.NewRoute(operation.GetObjectAttributes, getObjectAttributes),
		access.NewRoute(operation.PutObject, h.putObject),
		access.NewRoute(operation.PostObject, h.putObject),
		access.NewRoute(operation.CopyObject, h.copyObject),
		access.NewRoute(operation.DeleteObject, h.deleteObject),

		access.NewRoute(operation.GetObjectTagging, getObjectTags),
		access.NewRoute(operation.PutObjectTagging, h.putObjectTags),
		access.NewRoute(operation.DeleteObjectTagging, h.deleteObjectTags),

		access.NewRoute(operation.GetObjectRetention, getRetention),
		access.NewEmptyRoute(operation.PutObjectRetention, http.StatusOK, h.putRetention),
		access.NewRoute(operation.GetObjectLegalHold, getLegalHold),
		access.NewEmptyRoute(operation.PutObjectLegalHold, http.StatusOK, putLegalHold),

		access.NewRoute(operation.ListObjectAnnotations, listAnnotations),
		access.NewRoute(operation.RestoreObject, restoreObject),
	}
}
