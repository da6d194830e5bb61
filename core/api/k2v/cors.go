package k2v

import (
	"errors"
	"net/http"

	"granary/core/s3/cors"
	"granary/core/store/bucket"
)

// findCORSRules returns the rules that apply to the request. To avoid revealing bucket names, it treats a missing
// bucket like one without rules.
func (r *request) findCORSRules() (cors.Rules, error) {
	rules, err := r.Buckets.CORS(r.ctx, r.bucketName)
	if err != nil && !errors.Is(err, bucket.ErrNoSuchBucket) {
		return nil, err
	}
	return rules.Or(r.DefaultCORS), nil
}

// setCORSHeaders sets the CORS response headers if the bucket's rules allow the request's origin. It runs
// before authentication so that a web page can read the error of a denied request.
func (r *request) setCORSHeaders() {
	if r.bucketName == "" || !cors.HasOrigin(r.http.Header) {
		return
	}
	rules, err := r.findCORSRules()
	if err == nil { // a later step reports any error
		rules.SetResponseHeaders(r.w.Header(), r.http.Header, r.http.Method)
	}
}

// handlePreflight responds to a CORS preflight request, which is unsigned.
func (r *request) handlePreflight() error {
	rules, err := r.findCORSRules()
	if err != nil {
		return err
	}
	switch err := rules.SetPreflightHeaders(r.w.Header(), r.http.Header); {
	case errors.Is(err, cors.ErrNotPreflight):
		return badRequest("headers: a preflight request needs Origin and Access-Control-Request-Method")
	case err != nil:
		return newError("AccessDenied", "no CORS rule allows this origin, method and headers, or the bucket "+
			"does not exist")
	}
	r.writeHeader(http.StatusOK, 0)
	return nil
}
