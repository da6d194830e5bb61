package auth

import "strings"

// Kind is the stable category of an authentication error, for use with errors.Is. Zero is invalid.
type Kind uint8

// The error kinds.
const (
	ErrMalformedAuthorization Kind = iota + 1 // unparsable credentials, or the wrong scope
	ErrTwoMechanisms                          // both a header and a query signature, or a repeated one
	ErrUnsupportedMechanism                   // SigV2Mode, SigV4A, Bearer and the like
	ErrSessionToken                           // a session token that is not valid
	ErrSessionExpired                         // temporary credentials that have expired
	ErrUnknownKey                             // no such access key
	ErrKeyExpired                             // the access key has expired
	ErrMissingDate                            // neither X-Amz-Date nor Date
	ErrMalformedDate                          // an unparsable date
	ErrSkew                                   // the request time is too far from the server time
	ErrNotYetValid                            // a presigned URL dated in the future
	ErrExpired                                // an expired presigned URL or POST policy
	ErrUnsignedHeader                         // Host or an x-amz-* header is not signed
	ErrUnsignedParameter                      // a parameter that Signature Version 2 does not cover
	ErrMissingContentSHA256                   // header authentication without x-amz-content-sha256
	ErrMalformedContentSHA256                 // an unrecognized x-amz-content-sha256 value
	ErrMalformedURI                           // a path or query with a bad percent escape
	ErrTooLarge                               // a header, query or policy exceeds a limit
	ErrSignature                              // the request's signature is wrong
	ErrMalformedPolicy                        // a POST form or its policy does not parse
	ErrPolicyViolated                         // a POST form does not satisfy its policy
	ErrPolicyTooSmall                         // the file is smaller than the policy's range
	ErrPolicyTooLarge                         // the file is larger than the policy's range
	ErrChunkSignature                         // a chunk's signature is wrong
	ErrTrailerSignature                       // the trailer's signature is wrong or missing
	ErrMalformedChunk                         // the chunked framing is broken
	ErrMalformedTrailer                       // the trailer is unparsable or differs from x-amz-trailer
	ErrIncompleteBody                         // the body ended early
	ErrBodyTooLong                            // the body is longer than declared
	ErrMissingDecodedLength                   // a chunked body without x-amz-decoded-content-length
	ErrMalformedLength                        // a length that is not a number or is out of range
	ErrContentSHA256Mismatch                  // the body does not hash to x-amz-content-sha256
	ErrMalformedMD5                           // Content-MD5 is not the base64 of 16 bytes
	ErrMD5Mismatch                            // the body does not hash to Content-MD5
	ErrMalformedChecksum                      // an unparsable or repeated checksum header
	ErrChecksumMismatch                       // the body does not match its x-amz-checksum
	ErrUnknownAlgorithm                       // an unknown checksum algorithm or type
)

// kinds maps each Kind to its message and to its S3 error code for header authentication.
var kinds = [...]struct{ code, text string }{
	ErrMalformedAuthorization: {"AuthorizationHeaderMalformed", "the credentials are malformed"},
	ErrTwoMechanisms:          {"InvalidArgument", "only one authentication mechanism is allowed"},
	ErrUnsupportedMechanism:   {"InvalidRequest", "the authorization mechanism is not supported"},
	ErrSessionToken:           {"InvalidToken", "the session token is malformed or not valid"},
	ErrSessionExpired:         {"ExpiredToken", "the session token has expired"},
	ErrUnknownKey:             {"InvalidAccessKeyId", "the access key does not exist"},
	ErrKeyExpired:             {"InvalidAccessKeyId", "the access key has expired"},
	ErrMissingDate:            {"AccessDenied", "a signed request needs x-amz-date or Date"},
	ErrMalformedDate:          {"AccessDenied", "the date of the request is malformed"},
	ErrSkew:                   {"RequestTimeTooSkewed", "the request's time is too far from the server's"},
	ErrNotYetValid:            {"AccessDenied", "the request is not valid yet"},
	ErrExpired:                {"AccessDenied", "the request has expired"},
	ErrUnsignedHeader:         {"AccessDenied", "a header that must be signed is not signed"},
	ErrUnsignedParameter:      {"AccessDenied", "a query parameter is not covered by the signature"},
	ErrMissingContentSHA256:   {"MissingSecurityHeader", "the header x-amz-content-sha256 is missing"},
	ErrMalformedContentSHA256: {"InvalidArgument", "the value of x-amz-content-sha256 is not valid"},
	ErrMalformedURI:           {"InvalidURI", "the URI could not be parsed"},
	ErrTooLarge:               {"RequestHeaderSectionTooLarge", "the request's metadata is too large"},
	ErrSignature:              {"SignatureDoesNotMatch", "the signature does not match"},
	ErrMalformedPolicy:        {"MalformedPOSTRequest", "the form or its policy is malformed"},
	ErrPolicyViolated:         {"AccessDenied", "invalid according to Policy: Policy Condition failed"},
	ErrPolicyTooSmall:         {"EntityTooSmall", "the file is smaller than the policy allows"},
	ErrPolicyTooLarge:         {"EntityTooLarge", "the file is larger than the policy allows"},
	ErrChunkSignature:         {"SignatureDoesNotMatch", "the signature of a chunk does not match"},
	ErrTrailerSignature:       {"SignatureDoesNotMatch", "the signature of the trailer does not match"},
	ErrMalformedChunk:         {"InvalidRequest", "the chunked encoding is malformed"},
	ErrMalformedTrailer:       {"MalformedTrailerError", "the trailer is malformed"},
	ErrIncompleteBody:         {"IncompleteBody", "the body is shorter than declared"},
	ErrBodyTooLong:            {"InvalidRequest", "the body is longer than declared"},
	ErrMissingDecodedLength:   {"MissingContentLength", "the header x-amz-decoded-content-length is missing"},
	ErrMalformedLength:        {"InvalidArgument", "the length is not valid"},
	ErrContentSHA256Mismatch:  {"XAmzContentSHA256Mismatch", "the body does not match x-amz-content-sha256"},
	ErrMalformedMD5:           {"InvalidDigest", "the value of Content-MD5 is not valid"},
	ErrMD5Mismatch:            {"BadDigest", "the body does not match Content-MD5"},
	ErrMalformedChecksum:      {"InvalidRequest", "the checksum header is not valid"},
	ErrChecksumMismatch:       {"BadDigest", "the body does not match its checksum"},
	ErrUnknownAlgorithm:       {"InvalidRequest", "the checksum algorithm or type is not supported"},
}

// Error returns the message of the kind.
func (k Kind) Error() string {
	if k == 0 || int(k) >= len(kinds) {
		return "unknown kind"
	}
	return kinds[k].text
}

// Code returns the kind's S3 error code for header authentication. [Error.Code] also handles the other
// mechanisms.
func (k Kind) Code() string {
	if k == 0 || int(k) >= len(kinds) {
		return "InternalError"
	}
	return kinds[k].code
}

// Error describes why a request or its body was rejected. errors.Is matches its Kind and its Cause.
type Error struct {
	Op        string    // operation: "verify", "read body", …
	Kind      Kind      // never zero
	Mechanism Mechanism // how the request was signed; zero if irrelevant
	Subject   string    // the offending header, parameter or field; never a secret
	Hint      string    // remedy for the client; may be empty
	Region    string    // the correct region, if the request named another
	Cause     error     // may be nil

	// CanonicalRequest and StringToSign are set for ErrSignature, so that the client can compare the server's
	// values with its own.
	CanonicalRequest string
	StringToSign     string
}

// Error returns operation, subject, kind, cause and hint on one line.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString("auth: ")
	b.WriteString(e.Op)
	b.WriteString(": ")
	if e.Subject != "" {
		b.WriteString(e.Subject)
		b.WriteString(": ")
	}

	b.WriteString(e.Kind.Error())
	if e.Cause != nil {
		b.WriteString(": ")
		b.WriteString(e.Cause.Error())
	}
	if e.Hint != "" {
		b.WriteString(" (")
		b.WriteString(e.Hint)
		b.WriteString(")")
	}
	return b.String()
}

// Unwrap returns the kind and, if present, the cause.
func (e *Error) Unwrap() []error {
	if e.Cause == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.Cause}
}

// Code returns the S3 error code. For malformed credentials, S3's code depends on the mechanism.
func (e *Error) Code() string {
	if e.Kind == ErrMalformedAuthorization || e.Kind == ErrMalformedDate {
		switch e.Mechanism {
		case ByQuery:
			return "AuthorizationQueryParametersError"
		case ByForm:
			return "InvalidArgument"
		}
	}
	return e.Kind.Code()
}

// verifyError returns an Error for a request that failed authentication.
func verifyError(kind Kind, subject, hint string) *Error {
	return &Error{Op: "verify", Kind: kind, Subject: subject, Hint: hint}
}
