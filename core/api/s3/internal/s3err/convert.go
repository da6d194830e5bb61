package s3err

import (
	"context"
	"errors"
	"net/http"

	"granary/core/api/intake"
	"granary/core/api/redact"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/service/quota"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/core/store/table/replica"
)

// HideLookupFailure removes the cause from the error of a failed key lookup, because the client is not
// authenticated yet.
func HideLookupFailure(err error) error {
	if a, f := (*auth.Error)(nil), (*Error)(nil); errors.As(err, &a) || errors.As(err, &f) {
		return err
	}
	f := From(err, false)
	f.Message = ""
	return f
}

// FromBodyRead converts an error from reading a request body to an S3 error.
func FromBodyRead(err error) error {
	if _, ok := errors.AsType[*auth.Error](err); ok {
		return err
	}
	var t interface{ Timeout() bool }
	if errors.As(err, &t) && t.Timeout() {
		return Wrap("RequestTimeout", "", err)
	}
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return Wrap("EntityTooLarge", "", err)
	}
	return Wrap("IncompleteBody", "", err)
}

// errorKinds maps errors from lower layers to S3 error codes. The first match wins. If exposed is set, the
// message to the client includes as much of the error's text as package redact allows.
var errorKinds = []struct {
	kind    error
	code    string
	exposed bool
}{
	{kind: replica.ErrLost, code: "DataLost", exposed: true},
	{kind: quorum.ErrUnknown, code: "OutcomeUnknown", exposed: true},
	{kind: bucket.ErrWriteLocked, code: "OutcomeUnknown", exposed: true},
	{kind: block.ErrDiskFull, code: "InsufficientStorage", exposed: true},
	{kind: limit.ErrRateExceeded, code: "SlowDown", exposed: true},
	{kind: intake.ErrFull, code: "SlowDown", exposed: true},
	{kind: rpc.ErrOverloaded, code: "SlowDown", exposed: true},
	{kind: block.ErrLost, code: "BlockLost", exposed: true},
	{kind: replica.ErrReadFailed, code: "DiskReadError", exposed: true},
	{kind: block.ErrReadFailed, code: "DiskReadError", exposed: true},
	{kind: quorum.ErrUnavailable, code: "ServiceUnavailable", exposed: true},
	{kind: hlc.ErrDate, code: "ServiceUnavailable", exposed: true},
	{kind: object.ErrNoSuchKey, code: "NoSuchKey"},
	{kind: object.ErrDeleteMarker, code: "MethodNotAllowed"},
	{kind: object.ErrNoSuchVersion, code: "NoSuchVersion"},
	{kind: bucket.ErrRetentionTooLong, code: "InvalidRetentionPeriod", exposed: true},
	{kind: object.ErrLocked, code: "AccessDenied", exposed: true},
	{kind: object.ErrBadVersion, code: "InvalidArgument", exposed: true},
	{kind: object.ErrPrecondition, code: "PreconditionFailed"},
	{kind: object.ErrConflict, code: "ConditionalRequestConflict"},
	{kind: object.ErrNoSuchUpload, code: "NoSuchUpload"},
	{kind: object.ErrUploadConflict, code: "NoSuchUpload", exposed: true},
	{kind: object.ErrInvalidPart, code: "InvalidPart", exposed: true},
	{kind: object.ErrDeclaredSize, code: "InvalidRequest", exposed: true},
	{kind: object.ErrPartOrder, code: "InvalidPartOrder"},
	{kind: object.ErrPartTooSmall, code: "EntityTooSmall", exposed: true},
	{kind: object.ErrTooLarge, code: "EntityTooLarge", exposed: true},
	{kind: object.ErrTooSlow, code: "RequestTimeout", exposed: true},
	{kind: object.ErrInvalidRange, code: "InvalidRange"},
	{kind: object.ErrEncrypted, code: "InvalidRequest", exposed: true},
	{kind: object.ErrNotEncrypted, code: "InvalidRequest", exposed: true},
	{kind: object.ErrWrongKey, code: "AccessDenied", exposed: true},
	{kind: object.ErrUploadKey, code: "InvalidRequest", exposed: true},
	{kind: object.ErrBadKey, code: "InvalidURI", exposed: true},
	{kind: object.ErrBadToken, code: "InvalidArgument", exposed: true},
	{kind: bucket.ErrRecreated, code: "ServiceUnavailable"},
	{kind: bucket.ErrNoSuchBucket, code: "NoSuchBucket"},
	{kind: bucket.ErrBucketExists, code: "BucketAlreadyExists"},
	{kind: bucket.ErrBucketOwned, code: "BucketAlreadyOwnedByYou"},
	{kind: bucket.ErrBucketNotEmpty, code: "BucketNotEmpty"},
	{kind: bucket.ErrInvalidName, code: "InvalidBucketName", exposed: true},
	{kind: policy.ErrMalformed, code: "MalformedPolicy", exposed: true},
	{kind: bucket.ErrVersioningRequired, code: "InvalidBucketState", exposed: true},
	{kind: bucket.ErrTrashNeedsVersioning, code: "InvalidBucketState", exposed: true},
	{kind: bucket.ErrPublicBlocked, code: "AccessDenied", exposed: true},
	{kind: identity.ErrNoSuchKey, code: "InvalidAccessKeyId"},
	{kind: identity.ErrDenied, code: "AccessDenied", exposed: true},
	{kind: bucket.ErrRevoked, code: "AccessDenied", exposed: true},
	{kind: quota.ErrExceeded, code: "QuotaExceeded", exposed: true},
	{kind: cors.ErrInvalid, code: "InvalidRequest", exposed: true},
	{kind: tagging.ErrInvalid, code: "InvalidTag", exposed: true},
	{kind: lifecycle.ErrInvalid, code: "InvalidArgument", exposed: true},
	{kind: bucket.ErrInvalidNotification, code: "InvalidArgument", exposed: true},
	{kind: website.ErrInvalid, code: "InvalidArgument", exposed: true},
}

// From converts any error to an S3 error. writes must be set if the request may have modified data, so
// that timeouts are reported as OutcomeUnknown.
func From(err error, writes bool) *Error {
	var f *Error
	if errors.As(err, &f) {
		return f
	}
	if a, ok := errors.AsType[*auth.Error](err); ok {
		return fromAuthError(a)
	}

	if quorum.BlockedBy(err, block.ErrDiskFull) {
		writes = false // retrying cannot help, whether or not the write was stored
	}
	for _, k := range errorKinds {
		if !errors.Is(err, k.kind) || (k.code == "OutcomeUnknown" && !writes) {
			continue
		}
		message := ""
		if k.exposed {
			message = CodeByName[k.code].Message + " " + redact.Text(err, k.kind, CodeByName[k.code].Status)
		}
		f := Wrap(k.code, message, err)
		if fast := (*limit.RateError)(nil); errors.As(err, &fast) {
			f.RetryAfter = fast.RetryAfter()
		}
		if _, isTrashFull := errors.AsType[*quota.TrashFullError](err); isTrashFull {
			f.AddDetail("QuotaScope", "Trash") // the console tells members what to do about that
		}
		return f
	}

	// A write that was cut short may still take effect.
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		if writes {
			return Wrap("OutcomeUnknown", "", err)
		}
		return Wrap("ServiceUnavailable", "The request exceeded its deadline.", err)
	}
	return Wrap("InternalError", "", err)
}

// fromAuthError converts an error from package auth to an S3 error.
func fromAuthError(a *auth.Error) *Error {
	message := a.Kind.Error()
	if a.Subject != "" {
		message += ": " + a.Subject
	}
	if a.Hint != "" {
		message += " (" + a.Hint + ")"
	}
	f := Wrap(a.Code(), Sentence(message), a)
	if a.Region != "" {
		f.AddDetail("Region", a.Region)
	}
	if a.StringToSign != "" {
		f.AddDetail("StringToSign", a.StringToSign).AddDetail("CanonicalRequest", a.CanonicalRequest)
	}
	return f
}
