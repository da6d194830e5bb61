package request

import (
	"io"
	"maps"
	"net/http"
	"strconv"

	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/auth"
)

// DigestMode specifies how to treat the digest headers of a request with an XML body.
type DigestMode uint8

// The ways to treat digest headers.
const (
	DigestsChecked  DigestMode = iota // verify digests against the document, if present
	DigestsRequired                   // likewise, but Content-MD5, a checksum or a signed hash is required
	DigestsOfObject                   // the checksum headers describe an object, not the document
)

// ReadVerifiedBody reads a body of at most maxBytes into memory and verifies its digests. Handlers call it through
// access.Authorization.ReadDocument, because their permissions may change while the client is sending.
func (r *Request) ReadVerifiedBody(maxBytes int64, mode DigestMode) ([]byte, error) {
	errTooLong := func() error {
		most := strconv.FormatInt(maxBytes, 10)
		return s3err.New("MaxMessageLengthExceeded", "The document is larger than "+most+" bytes.").
			AddDetail("MaxMessageLengthBytes", most)
	}

	parts := r.bodyRequest()
	if mode == DigestsOfObject {
		parts.Header = withoutChecksums(parts.Header)
	}
	spec, err := auth.NewBodySpec(&parts, r.Signature.Payload)
	if err != nil {
		return nil, err
	}
	if spec.Length > maxBytes {
		return nil, errTooLong()
	}
	if mode == DigestsRequired && !spec.HasMD5 && !spec.HasChecksum && !spec.InTrailer &&
		r.Signature.Payload.Mode == auth.Unsigned {
		return nil, s3err.New("InvalidRequest", "This request requires a Content-MD5 or x-amz-checksum header.")
	}

	// A document has no ETag. Its length may be undeclared, so the limit also applies while it is read.
	spec.SkipMD5 = true
	r.body = &Body{verifier: auth.NewBodyVerifier(r.rawBody(), r.Signature.Payload, spec), Size: spec.Length}
	b, err := r.readIntoMemory(r.body, maxBytes+1)
	switch {
	case err != nil:
		return nil, err
	case int64(len(b)) > maxBytes:
		return nil, errTooLong()
	}
	return b, nil
}

// ReadRawBody reads up to maxBytes of the body into memory without verifying them, for a signature that covers the
// body itself.
func (r *Request) ReadRawBody(maxBytes int64) ([]byte, error) {
	return r.readIntoMemory(r.rawBody(), maxBytes)
}

// readIntoMemory reads up to maxBytes, and charges them to the node's memory for documents until Release.
func (r *Request) readIntoMemory(body io.Reader, maxBytes int64) ([]byte, error) {
	r.buffered = r.Documents.NewBodyReader(r.Context, body)
	return io.ReadAll(io.LimitReader(r.buffered, maxBytes))
}

// Release frees the memory and the cores that are reserved for the request's body.
func (r *Request) Release() {
	if r.body != nil && r.body.pipeline != nil {
		_ = r.body.pipeline.release() // a body that was read to its end has already reported any error
	}
	if r.buffered != nil {
		r.buffered.Release()
	}
}

// withoutChecksums returns a copy of the headers without the checksum headers.
func withoutChecksums(h http.Header) http.Header {
	out := maps.Clone(h)
	for a := range auth.Algorithms {
		delete(out, a.HeaderName())
	}
	delete(out, "X-Amz-Sdk-Checksum-Algorithm")
	return out
}
