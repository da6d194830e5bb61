package s3

import (
	"errors"
	"net/http"
	"regexp"
	"strings"

	"granary/core/api/s3/internal/s3err"
	"granary/core/store/bucket"
)

// This file answers the requests for MinIO's own APIs. MinIO reserves the bucket name that their paths begin with.
// granary does not, so it has to tell them from requests for the objects of such a bucket.

const minioBucket = "minio"

var (
	minioHealthPath = regexp.MustCompile(`^/minio/health/(live|ready|cluster|cluster/read)$`)
	minioAdminPath  = regexp.MustCompile(`^/minio/(admin|kms)/v[0-9]+/`)
)

// serveClient serves a request that a client has sent to the S3 address, as opposed to a subrequest.
func (exc *exchange) serveClient() error {
	hasMinIOPath := strings.HasPrefix(exc.r.Path, "/"+minioBucket+"/") && exc.r.VirtualHostBucket() == ""
	switch {
	case hasMinIOPath && exc.isHealthCheck():
		return exc.serveHealthCheck()
	case hasMinIOPath && exc.isForMinIOAdmin():
		return s3err.New("NotImplemented", "This server is granary, which does not have MinIO's admin API: manage "+
			"users, policies, quotas and webhooks with the granary command or its console.")
	}
	return exc.serve(nil)
}

// isForMinIOAdmin reports whether the request comes from a client of MinIO's admin API. Those sign for an empty region,
// and the library of mc also names itself.
func (exc *exchange) isForMinIOAdmin() bool {
	hasEmptyRegion := strings.Contains(exc.r.HTTP.Header.Get("Authorization"), "//s3/aws4_request")
	isAdminClient := hasEmptyRegion || strings.Contains(exc.r.HTTP.UserAgent(), "madmin-go/")
	return isAdminClient && minioAdminPath.MatchString(exc.r.Path)
}

// isHealthCheck reports whether the request is an unsigned read of one of MinIO's health paths.
func (exc *exchange) isHealthCheck() bool {
	in := exc.r.HTTP
	isRead := in.Method == http.MethodGet || in.Method == http.MethodHead
	isSigned := in.Header.Get("Authorization") != "" || strings.Contains(exc.r.Query, "Signature=")
	return exc.h.config.CheckServing != nil && isRead && !isSigned && minioHealthPath.MatchString(exc.r.Path)
}

// serveHealthCheck reports whether the node is ready, without a reason, since anybody may ask. That includes the path
// "live", because scripts wait for it before they send their first request.
func (exc *exchange) serveHealthCheck() error {
	if strings.Contains(exc.r.Query, "maintenance=true") {
		return s3err.New("NotImplemented", "This check cannot tell whether the node is safe to stop: use granary "+
			"node ok-to-stop.")
	}
	c := &exc.h.config
	if c.Ready() != nil || c.CheckServing() != nil {
		return exc.sendHealth(http.StatusServiceUnavailable)
	}

	// A public object at this path is served instead of the empty response, which a client would take for its content.
	if _, err := c.Buckets.ResolveLocal(exc.r.Context, minioBucket); errors.Is(err, bucket.ErrNoSuchBucket) {
		return exc.sendHealth(http.StatusOK)
	}
	err := exc.serve(nil)
	if err == nil || exc.w.HasBegun() {
		return err
	}

	// The bucket's owner can provoke most errors, and must not be able to take all nodes out of a load balancer. These
	// are the exceptions, because they answer headers that no health check sends.
	switch s3err.From(err, false).Status {
	case http.StatusNotModified, http.StatusPreconditionFailed, http.StatusRequestedRangeNotSatisfiable:
		return err
	}
	return exc.sendHealth(http.StatusOK)
}

// sendHealth sends the empty response to a health check.
func (exc *exchange) sendHealth(status int) error {
	exc.isProbe = true
	exc.w.SetHeader("Cache-Control", "no-store")
	return exc.w.SendEmpty(status)
}
