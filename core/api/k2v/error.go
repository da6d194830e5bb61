package k2v

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"granary/core/api/intake"
	"granary/core/api/redact"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/service/quota"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/core/store/table/replica"
)

// statusByCode maps each K2V error code to its HTTP status.
var statusByCode = map[string]int{
	"AccessDenied":               403,
	"InvalidAccessKeyId":         403,
	"SignatureDoesNotMatch":      403,
	"RequestTimeTooSkewed":       403,
	"PreconditionFailed":         412,
	"ConditionalRequestConflict": 409,
	"InternalError":              500,
	"DataLost":                   500,
	"InvalidBucketName":          400,
	"InvalidRequest":             400,
	"ItemFull":                   409,
	"MarkerExpired":              410,
	"QuotaExceeded":              403,
	"MethodNotAllowed":           405,
	"NoSuchBucket":               404,
	"NoSuchKey":                  404,
	"NotAcceptable":              406,
	"NotModified":                304,
	"OutcomeUnknown":             503,
	"ServiceUnavailable":         503,
	"SlowDown":                   503,
	"InsufficientStorage":        507,
	"DiskReadError":              503,
}

// errorKinds maps errors from lower layers to K2V error codes. The first match wins.
var errorKinds = []struct {
	kind error
	code string
}{
	{replica.ErrLost, "DataLost"},
	// must precede the others: one replica's error does not reveal the outcome on the others
	{quorum.ErrUnknown, "OutcomeUnknown"},
	{k2v.ErrInvalid, "InvalidRequest"},
	{k2v.ErrFull, "ItemFull"},
	{quota.ErrExceeded, "QuotaExceeded"},
	{k2v.ErrNoSuchItem, "NoSuchKey"},
	{k2v.ErrPrecondition, "PreconditionFailed"},
	{k2v.ErrConflict, "ConditionalRequestConflict"},
	{k2v.ErrNoChanges, "NotModified"},
	{k2v.ErrMarkerExpired, "MarkerExpired"},
	{k2v.ErrTooManyPolls, "SlowDown"},
	{bucket.ErrWriteLocked, "OutcomeUnknown"},
	{block.ErrDiskFull, "InsufficientStorage"},
	{limit.ErrRateExceeded, "SlowDown"},
	{intake.ErrFull, "SlowDown"},
	{rpc.ErrOverloaded, "SlowDown"},
	{replica.ErrReadFailed, "DiskReadError"},
	{quorum.ErrUnavailable, "ServiceUnavailable"},
	{hlc.ErrDate, "ServiceUnavailable"},
	{bucket.ErrRevoked, "AccessDenied"},
	{identity.ErrDenied, "AccessDenied"},
	{bucket.ErrNoSuchBucket, "NoSuchBucket"},
	{bucket.ErrInvalidName, "InvalidBucketName"},
}

// apiError is a K2V error response.
type apiError struct {
	code, message string
	cause         error // underlying error; only logged
}

// Error returns the K2V error code and the message.
func (e *apiError) Error() string { return e.code + ": " + e.message }

// Unwrap returns the cause.
func (e *apiError) Unwrap() error { return e.cause }

func newError(code, format string, args ...any) *apiError {
	return &apiError{code: code, message: fmt.Sprintf(format, args...)}
}

// badRequest returns an InvalidRequest error. The message should begin with the name of the offending field.
func badRequest(format string, args ...any) *apiError {
	return newError("InvalidRequest", format, args...)
}

// unknownOutcomeSuffix is appended to the error message of a write with an unknown outcome.
const unknownOutcomeSuffix = "; the write may have happened, or may still happen: read the item before writing " +
	"again"

// toAPIError converts any error to a K2V error. writes must be set if the request may have modified data.
func toAPIError(err error, writes bool) *apiError {
	if f, ok := errors.AsType[*apiError](err); ok {
		return f
	}
	if a, ok := errors.AsType[*auth.Error](err); ok {
		message := a.Kind.Error()
		if a.Subject != "" {
			message += ": " + a.Subject
		}
		if a.Hint != "" {
			message += " (" + a.Hint + ")"
		}
		return &apiError{code: a.Code(), message: message, cause: err}
	}

	f := &apiError{code: "InternalError", message: "internal server error; see the server log for details", cause: err}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		f.code, f.message = "ServiceUnavailable", "the request exceeded its deadline"
		if writes {
			f.code = "OutcomeUnknown"
		}
	}
	for _, k := range errorKinds {
		if errors.Is(err, k.kind) && (writes || k.code != "OutcomeUnknown") {
			f.code, f.message = k.code, redact.Text(err, k.kind, statusByCode[k.code])
			break
		}
	}
	if f.code == "OutcomeUnknown" || (writes && f.code == "InternalError") {
		f.message += unknownOutcomeSuffix
	}
	return f
}

// sendError logs an error and sends it as the response. It returns errAborted if the response has already
// begun or the client has disconnected.
func (r *request) sendError(err error) error {
	f := toAPIError(err, r.op != nil && r.op.writes)
	status := cmp.Or(statusByCode[f.code], http.StatusBadRequest) // for the other codes of package auth
	if status >= 500 && rt.Abandoned(r.Env, r.http.Context()) && !r.interrupter.Interrupted() {
		r.status = 499 // client closed the request, as in nginx
		return errAborted
	}
	if errors.Is(err, errAborted) {
		return err
	}

	if status == http.StatusNotModified {
		return r.sendEmpty(status)
	}

	write := r.Env.Info
	if status >= 500 {
		write = r.Env.Warn
	}
	if status != http.StatusNotFound { // a missing item is a normal outcome
		write("k2v request failed", "request", r.id, "operation", r.opName(), "status", status, "code", f.code,
			"bucket", r.bucketName, "signer", string(r.verified.Key), "error", err.Error())
	}
	if r.status != 0 {
		r.status = status
		return errAborted
	}

	if status == http.StatusServiceUnavailable {
		wait := 2
		if fast := (*limit.RateError)(nil); errors.As(err, &fast) {
			wait = fast.RetryAfter()
		}
		r.w.Header().Set("Retry-After", strconv.Itoa(wait))
	}

	message := f.message
	if status >= 500 {
		message += redact.Remark(r.id)
	}
	path, _ := intake.RawPathAndQuery(r.http)
	return r.sendJSON(status, map[string]string{
		"code":    f.code,
		"message": message,
		"region":  r.Region,
		"path":    path,
	})
}
