package client

import (
	"errors"
	"net/http"
	"strings"
)

// ErrorClass describes why a request has failed. Only a Transient failure is worth a retry. Each caller chooses how
// long it keeps trying.
type ErrorClass int

// The classes of errors.
const (
	// Transient means that the same request may succeed later: after a network failure, a timeout, throttling or
	// an error of the server.
	Transient ErrorClass = iota
	// Refused means that the store has rejected this particular request.
	Refused
	// Redirected means that the endpoint or the region is wrong. It implies nothing about the requested object.
	Redirected
	// Full means that the store has no space left, which needs an operator.
	Full
	// Unsupported means that the store does not implement the operation, or one of its headers.
	Unsupported
	// Lost means that no node of a granary cluster has a copy of the content. While a node or a disk is merely
	// absent, the failure is Transient instead.
	Lost
)

// Classify returns the class of an error from a Bucket. Errors that it does not know are Transient.
func Classify(err error) ErrorClass {
	e, isResponse := errors.AsType[*Error](err)
	switch {
	case isResponse && e.Status == http.StatusMethodNotAllowed && e.Header.Get("X-Amz-Delete-Marker") == "true":
		return Refused // a request for the tags of a delete marker, which concerns only that key
	case isResponse && e.Code == "InvalidArgument" && strings.HasPrefix(e.Message, "Unsupported header"):
		return Unsupported // Backblaze B2
	case isResponse:
		return ClassifyResponse(e.Status, e.Code)
	case errors.Is(err, errIgnoredSubresource):
		return Unsupported
	}
	return Transient
}

// ClassifyResponse returns the class of an error response, given its HTTP status and its error code, which may be
// empty. It also applies to K2V and the admin API, which use statuses as S3 does.
//
// Source: "Error responses" in the Amazon S3 API Reference, and the standard retry mode of the AWS SDKs.
func ClassifyResponse(status int, code string) ErrorClass {
	switch code {
	case "RequestTimeout", "ConditionalRequestConflict": // despite their statuses, 400 and 409
		return Transient
	case "NotImplemented":
		return Unsupported
	case "BlockLost", "DataLost":
		return Lost
	}

	switch {
	case status == http.StatusRequestTimeout, status == http.StatusTooManyRequests:
		return Transient
	case status == http.StatusMethodNotAllowed, status == http.StatusNotImplemented:
		return Unsupported
	case status == http.StatusInsufficientStorage:
		return Full
	case status/100 == 3:
		return Redirected
	case status/100 == 4:
		return Refused
	}
	return Transient // including an error document that follows status 200
}

// IsPermanentError reports whether err is a client error, with a 4xx status, that is not Transient.
func IsPermanentError(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Status/100 == 4 && Classify(err) != Transient
}

// IsUnsupported reports whether err indicates that the remote endpoint does not implement the operation or
// one of its headers: it said so, or it ignored the sub-resource of the request.
func IsUnsupported(err error) bool { return Classify(err) == Unsupported }
