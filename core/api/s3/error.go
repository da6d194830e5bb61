package s3

import (
	"context"
	"errors"
	"strings"

	"granary/core/api/intake"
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

// s3ErrorCode is an S3 error code with its HTTP status and default message.
type s3ErrorCode struct {
	name    string
	status  int
	message string // used unless the error has its own message
}

// errorCodes lists every error code that the endpoint returns. Messages match S3's where those are
// informative enough, because some programs compare them.
var errorCodes = []s3ErrorCode{
	{"AccessControlListNotSupported", 400, "The bucket does not allow access control lists."},
	{"AccessDenied", 403, "Access denied."},
	{"AccessForbidden", 403, "CORSResponse: This CORS request is not allowed. This is usually because the " +
		"evalution of Origin, request method / Access-Control-Request-Method or " + // "evalution" is S3's own spelling
		"Access-Control-Request-Headers are not whitelisted by the resource's CORS spec."},
	{"AuthorizationHeaderMalformed", 400, "The authorization header is malformed."},
	{"AuthorizationQueryParametersError", 400, "The parameters of the presigned URL are malformed."},
	{"BadDigest", 400, "The body does not match the digest or checksum that was sent."},
	{"BadRequest", 400, "The request is not valid."},
	{"BlockLost", 500, "Part of this object's data is lost. The remaining data can be read with range requests; " +
		"upload the object again, or delete it."},
	{"BucketAlreadyExists", 409, "The bucket name is already in use by another owner."},
	{"BucketAlreadyOwnedByYou", 409, "The bucket already exists and is owned by you."},
	{"BucketNotEmpty", 409, "The bucket you tried to delete is not empty"},
	{"ConditionalRequestConflict", 409, "A conflicting conditional write is in progress for this object: retry " +
		"the request."},
	{"DataLost", 500, "Data that the request needs is lost, so a retry will not help. Upload the object again, or " +
		"delete it; granary lost list shows all lost data."},
	{"EntityTooLarge", 400, "The request body or object exceeds the maximum allowed size."},
	{"EntityTooSmall", 400, "A part other than the last is smaller than 5 MiB."},
	{"ExpiredToken", 400, "The session token has expired."},
	{"IllegalVersioningConfigurationException", 400, "The versioning configuration needs a Status."},
	{"IncompleteBody", 400, "The request body is shorter than its declared length."},
	{"InsufficientStorage", 507, "The disks of too many replicas are full: free up space or add nodes."},
	{"InternalError", 500, "An internal error occurred. The server log has details under this request ID."},
	{"InvalidAccessKeyId", 403, "The access key ID does not exist."},
	{"InvalidArgument", 400, "An argument is not valid."},
	{"InvalidBucketAclWithObjectOwnership", 400, "A bucket cannot have a public ACL while its object ownership " +
		"is BucketOwnerEnforced."},
	{"InvalidBucketName", 400, "The bucket name is not valid: it must consist of 3 to 63 lowercase letters, " +
		"digits, dots and hyphens."},
	{"InvalidBucketState", 409, "The request is not valid for the bucket's state."},
	{"InvalidDigest", 400, "The value of Content-MD5 is not valid."},
	{"InvalidEncryptionAlgorithmError", 400, "The only supported algorithm for customer-provided keys is AES256."},
	{"InvalidLocationConstraint", 400, "The location constraint is not this endpoint's region."},
	{"InvalidObjectState", 403, "Only objects of the classes GLACIER and DEEP_ARCHIVE can be restored."},
	{"InvalidPart", 400, "A part was not found, or its ETag or checksum does not match."},
	{"InvalidPartNumber", 416, "The object has no such part."},
	{"InvalidPartOrder", 400, "The parts are not in ascending order."},
	{"InvalidRange", 416, "The range is not satisfiable."},
	{"InvalidRedirectLocation", 400, "The redirect location is not valid."},
	{"InvalidRequest", 400, "The request is not valid."},
	{"InvalidRetentionPeriod", 400, "The retention period is not valid."},
	{"InvalidStorageClass", 400, "The storage class is not valid."},
	{"InvalidTag", 400, "The tag is not valid."},
	{"InvalidToken", 400, "The session token is malformed or not valid."},
	{"InvalidURI", 400, "The URI could not be parsed."},
	{"KeyTooLongError", 400, "The key is longer than 1024 bytes."},
	{"MalformedACLError", 400, "The access control list is malformed."},
	{"MalformedPOSTRequest", 400, "The form is malformed."},
	{"MalformedPolicy", 400, "The policy is malformed."},
	{"MalformedTrailerError", 400, "The trailer is malformed."},
	{"MalformedXML", 400, "The XML document is malformed or not of the expected form."},
	{"MaxMessageLengthExceeded", 400, "The document is too large."},
	{"MaxPostPreDataLengthExceededError", 400, "The fields before the file are too large."},
	{"MetadataTooLarge", 400, "The user metadata is larger than 2048 bytes."},
	{"MethodNotAllowed", 405, "The method is not allowed on this resource."},
	{"MissingContentLength", 411, "The Content-Length header is required."},
	{"MissingSecurityHeader", 400, "A header required for the signature is missing."},
	{"NoSuchBucket", 404, "The specified bucket does not exist"},
	{"NoSuchBucketPolicy", 404, "The bucket policy does not exist"},
	{"NoSuchCORSConfiguration", 404, "The CORS configuration does not exist"},
	{"NoSuchConfiguration", 404, "There is no such configuration."},
	{"NoSuchKey", 404, "The specified key does not exist."},
	{"NoSuchLifecycleConfiguration", 404, "The lifecycle configuration does not exist"},
	{"NoSuchObjectLockConfiguration", 404,
		"The specified object does not have a ObjectLock configuration"},
	{"NoSuchPublicAccessBlockConfiguration", 404, "The public access block configuration was not found"},
	{"NoSuchTagSet", 404, "The TagSet does not exist"},
	{"NoSuchUpload", 404, "The specified upload does not exist. The upload ID may be invalid, or the " +
		"upload may have been aborted or completed."},
	{"NoSuchVersion", 404, "The specified version does not exist."},
	{"NoSuchWebsiteConfiguration", 404, "The specified bucket does not have a website configuration"},
	{"NotImplemented", 501, "The requested functionality is not implemented."},
	{"NotModified", 304, "Not modified."},
	{"ObjectLockConfigurationNotFoundError", 404, "Object Lock configuration does not exist for this bucket"},
	{"OutcomeUnknown", 503, "The outcome of the write is unknown: it may have taken effect, or may still do so. " +
		"It is safe to retry, and the retry counts as a new write."},
	{"OwnershipControlsNotFoundError", 404, "The bucket ownership controls were not found"},
	{"PreconditionFailed", 412, "At least one of the pre-conditions you specified did not hold"},
	{"QuotaExceeded", 403, "The request would exceed a quota."},
	{"ReplicationConfigurationNotFoundError", 404, "The replication configuration was not found"},
	{"RequestHeaderSectionTooLarge", 400, "The headers of the request are too large."},
	{"RequestTimeTooSkewed", 403, "The request's time differs too much from the server's."},
	{"RequestTimeout", 400, "The body did not arrive in time."},
	{"ServerSideEncryptionConfigurationNotFoundError", 404,
		"The server side encryption configuration was not found"},
	{"ServiceUnavailable", 503, "The request was not executed: retry it."},
	{"SignatureDoesNotMatch", 403, "The signature does not match: check the secret key and the signing method."},
	{"SlowDown", 503, "The request was not executed because there are too many requests: reduce the request " +
		"rate and retry."},
	{"TooManyBuckets", 400, "You have attempted to create more buckets than allowed"},
	{"UnexpectedContent", 400, "This request must not have a body."},
	{"XAmzContentSHA256Mismatch", 400, "The body does not match x-amz-content-sha256."},
}

// errorCodeByName indexes errorCodes by name.
var errorCodeByName = func() map[string]*s3ErrorCode {
	m := make(map[string]*s3ErrorCode, len(errorCodes))
	for i := range errorCodes {
		m[errorCodes[i].name] = &errorCodes[i]
	}
	return m
}()

// errorKinds maps errors from lower layers to S3 error codes. The first match wins. If exposed is set, the
// error's text is included in the message to the client.
var errorKinds = []struct {
	kind    error
	code    string
	exposed bool
}{
	{replica.ErrLost, "DataLost", true},
	{quorum.ErrUnknown, "OutcomeUnknown", true},
	{bucket.ErrWriteLocked, "OutcomeUnknown", true},
	{block.ErrDiskFull, "InsufficientStorage", true},
	{limit.ErrRateExceeded, "SlowDown", true},
	{intake.ErrFull, "SlowDown", true},
	{rpc.ErrOverloaded, "SlowDown", true},
	{block.ErrLost, "BlockLost", true},
	{quorum.ErrUnavailable, "ServiceUnavailable", true},
	{hlc.ErrDate, "ServiceUnavailable", true},
	{object.ErrNoSuchKey, "NoSuchKey", false},
	{object.ErrDeleteMarker, "MethodNotAllowed", false},
	{object.ErrNoSuchVersion, "NoSuchVersion", false},
	{bucket.ErrRetentionTooLong, "InvalidRetentionPeriod", true},
	{object.ErrLocked, "AccessDenied", true},
	{object.ErrBadVersion, "InvalidArgument", true},
	{object.ErrPrecondition, "PreconditionFailed", false},
	{object.ErrConflict, "ConditionalRequestConflict", false},
	{object.ErrNoSuchUpload, "NoSuchUpload", false},
	{object.ErrUploadConflict, "NoSuchUpload", true},
	{object.ErrInvalidPart, "InvalidPart", true},
	{object.ErrDeclaredSize, "InvalidRequest", true},
	{object.ErrPartOrder, "InvalidPartOrder", false},
	{object.ErrPartTooSmall, "EntityTooSmall", true},
	{object.ErrTooLarge, "EntityTooLarge", true},
	{object.ErrTooSlow, "RequestTimeout", true},
	{object.ErrInvalidRange, "InvalidRange", false},
	{object.ErrEncrypted, "InvalidRequest", true},
	{object.ErrNotEncrypted, "InvalidRequest", true},
	{object.ErrWrongKey, "AccessDenied", true},
	{object.ErrUploadKey, "InvalidRequest", true},
	{object.ErrBadKey, "InvalidURI", true},
	{object.ErrBadToken, "InvalidArgument", true},
	{bucket.ErrNoSuchBucket, "NoSuchBucket", false},
	{bucket.ErrBucketExists, "BucketAlreadyExists", false},
	{bucket.ErrBucketOwned, "BucketAlreadyOwnedByYou", false},
	{bucket.ErrBucketNotEmpty, "BucketNotEmpty", false},
	{bucket.ErrInvalidName, "InvalidBucketName", true},
	{policy.ErrMalformed, "MalformedPolicy", true},
	{bucket.ErrVersioningRequired, "InvalidBucketState", true},
	{bucket.ErrPublicBlocked, "AccessDenied", true},
	{identity.ErrNoSuchKey, "InvalidAccessKeyId", false},
	{identity.ErrDenied, "AccessDenied", true},
	{bucket.ErrRevoked, "AccessDenied", true},
	{quota.ErrExceeded, "QuotaExceeded", true},
	{cors.ErrInvalid, "InvalidRequest", true},
	{tagging.ErrInvalid, "InvalidTag", true},
	{lifecycle.ErrInvalid, "InvalidArgument", true},
	{bucket.ErrInvalidNotification, "InvalidArgument", true},
	{website.ErrInvalid, "InvalidArgument", true},
}

// apiError is an S3 error response.
type apiError struct {
	*s3ErrorCode
	message    string       // if empty, the error code's default message is used
	details    []queryParam // additional elements of the error document
	cause      error        // underlying error; only logged
	retryAfter int          // Retry-After in seconds; 0 omits the header
}

// Error returns the code, message and cause.
func (f *apiError) Error() string {
	s := f.name + ": " + f.clientMessage()
	if f.cause != nil {
		s += ": " + f.cause.Error()
	}
	return s
}

// Unwrap returns the cause.
func (f *apiError) Unwrap() error { return f.cause }

// clientMessage returns the message to send to the client.
func (f *apiError) clientMessage() string {
	if f.message != "" {
		return f.message
	}
	return f.s3ErrorCode.message
}

// addDetail adds an element to the error document and returns f.
func (f *apiError) addDetail(name, value string) *apiError {
	f.details = append(f.details, queryParam{name, value})
	return f
}

// newError returns an S3 error with the named code. An empty message selects the code's default message.
func newError(name, message string) *apiError {
	c := errorCodeByName[name]
	if c == nil {
		c = errorCodeByName["InternalError"]
	}
	f := &apiError{s3ErrorCode: c, message: message}
	if c.status == 503 {
		f.retryAfter = 2
	}
	return f
}

// wrapError is like newError, but also records the cause for the log.
func wrapError(name, message string, cause error) *apiError {
	f := newError(name, message)
	f.cause = cause
	return f
}

// invalidArgument returns an InvalidArgument error for the value of a header or parameter.
func invalidArgument(name, value, message string) *apiError {
	return newError("InvalidArgument", message).addDetail("ArgumentName", name).addDetail("ArgumentValue", value)
}

// toAPIError converts any error to an S3 error. writes must be set if the request may have modified data, so
// that timeouts are reported as OutcomeUnknown.
func toAPIError(err error, writes bool) *apiError {
	var f *apiError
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
		if !errors.Is(err, k.kind) || k.code == "OutcomeUnknown" && !writes {
			continue
		}
		message := ""
		if k.exposed {
			message = errorCodeByName[k.code].message + " " + err.Error()
		}
		f := wrapError(k.code, message, err)
		if fast := (*limit.RateError)(nil); errors.As(err, &fast) {
			f.retryAfter = fast.RetryAfter()
		}
		return f
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		if writes {
			return wrapError("OutcomeUnknown", "", err)
		}
		return wrapError("ServiceUnavailable", "The request exceeded its deadline.", err)
	}
	return wrapError("InternalError", "", err)
}

// fromAuthError converts an error from package auth to an S3 error.
func fromAuthError(a *auth.Error) *apiError {
	text := a.Kind.Error()
	message := strings.ToUpper(text[:1]) + text[1:]
	if a.Subject != "" {
		message += ": " + a.Subject
	}
	if a.Hint != "" {
		message += " (" + a.Hint + ")"
	}
	f := wrapError(a.Code(), message+".", a)
	if a.Region != "" {
		f.addDetail("Region", a.Region)
	}
	if a.StringToSign != "" {
		f.addDetail("StringToSign", a.StringToSign).addDetail("CanonicalRequest", a.CanonicalRequest)
	}
	return f
}
