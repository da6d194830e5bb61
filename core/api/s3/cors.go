package s3

import (
	"cmp"
	"errors"
	"net/http"

	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/cors"
	"granary/core/store/bucket"
)

// findCORSRules returns the rules that apply to the request. To avoid revealing bucket names, it treats a missing
// bucket like one without rules.
func (exc *exchange) findCORSRules() (rules cors.Rules, err error) {
	if exc.r.BucketName != "" {
		rules, err = exc.h.gate.CORS(exc.r)
	}
	if err != nil && !errors.Is(err, bucket.ErrNoSuchBucket) {
		return nil, err
	}
	return rules.Or(exc.h.config.DefaultCORS), nil
}

// setCORSHeaders sets the CORS response headers if the bucket's rules allow the request's origin. It runs
// before authentication so that a web page can read the error of a denied request.
func (exc *exchange) setCORSHeaders() {
	// Otherwise a browser would reuse its cached response to an <img> element for a script, which may not read it.
	if len(exc.h.config.DefaultCORS) > 0 {
		exc.w.SetHeader("Vary", "Origin")
	}
	if !cors.HasOrigin(exc.r.HTTP.Header) {
		return
	}
	rules, err := exc.findCORSRules()
	if err == nil { // a later step reports any error
		method := cmp.Or(exc.r.HTTP.Header.Get("Access-Control-Request-Method"), exc.r.HTTP.Method) // as in S3
		rules.SetResponseHeaders(exc.w.HTTP.Header(), exc.r.HTTP.Header, method)
	}
}

// handlePreflight responds to a CORS preflight request, which is unsigned.
func (exc *exchange) handlePreflight() error {
	exc.r.OpName = "Preflight"
	rules, err := exc.findCORSRules()
	if err != nil {
		f := s3err.From(err, false)
		f.Message = "" // do not reveal the cause to an unauthenticated client
		return f
	}

	switch err := rules.SetPreflightHeaders(exc.w.HTTP.Header(), exc.r.HTTP.Header); {
	case errors.Is(err, cors.ErrNotPreflight):
		return s3err.New("BadRequest",
			"A preflight request requires the Origin and Access-Control-Request-Method headers.")
	case err != nil:
		return s3err.New("AccessForbidden", "")
	}
	return exc.w.SendEmpty(http.StatusOK)
}
