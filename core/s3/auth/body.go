package auth

import (
	"errors"
	"io"
	"strconv"
	"strings"
)

// BodySpec is the length and digests that a request's headers declare for its body, apart from the signature.
type BodySpec struct {
	// Length is the size of the content in bytes, excluding chunk framing, or -1 if unknown.
	Length int64
	// MD5 is the value of Content-MD5, if HasMD5 is set.
	MD5    [16]byte
	HasMD5 bool
	// Checksum is the expected checksum if HasChecksum is set. Otherwise only its Algorithm is set: either
	// the value will arrive in the trailer (InTrailer), or the caller wants a checksum that the client did
	// not send. With the zero value, no checksum is computed.
	Checksum    Checksum
	HasChecksum bool
	InTrailer   bool
	// SkipMD5 disables computing the MD5, unless HasMD5 is set. Leave it false if an ETag is needed.
	SkipMD5 bool
}

// NewBodySpec parses the headers that describe the content: x-amz-decoded-content-length, Content-MD5,
// x-amz-trailer, x-amz-checksum-* and x-amz-sdk-checksum-algorithm. Do not use it for requests whose checksum
// headers describe something other than the body, such as CompleteMultipartUpload.
//
// Errors: ErrMissingDecodedLength, ErrMalformedLength, ErrMalformedMD5, ErrMalformedChecksum,
// ErrUnknownAlgorithm, ErrMalformedTrailer.
func NewBodySpec(r *Request, p Payload) (BodySpec, error) {
	s := BodySpec{Length: r.ContentLength}
	if err := s.parseDecodedLength(r, p.Mode); err != nil {
		return BodySpec{}, err
	}
	if value, n := r.firstHeader("Content-Md5"); n > 0 {
		s.HasMD5 = true
		if n > 1 || !decodeBase64(s.MD5[:], value) {
			return BodySpec{}, checksumError(ErrMalformedMD5, "Content-MD5", "must be sent once, as 16 bytes in base64")
		}
	}

	var err error
	if s.Checksum, err = headerChecksum(r.Header); err != nil {
		return BodySpec{}, err
	}

	s.HasChecksum = s.Checksum.Algorithm != NoAlgorithm
	if err := s.parseTrailerHeader(r, p.Mode); err != nil {
		return BodySpec{}, err
	}
	return s, s.checkSDKAlgorithm(r)
}

// parseDecodedLength reads the decoded length of a chunked body from x-amz-decoded-content-length.
func (s *BodySpec) parseDecodedLength(r *Request, mode PayloadMode) error {
	if !mode.Chunked() {
		return nil
	}
	const name = "X-Amz-Decoded-Content-Length"
	value, n := r.firstHeader(name)
	if n == 0 {
		return bodyError(ErrMissingDecodedLength, strings.ToLower(name), "required for chunked bodies")
	}
	length, err := strconv.ParseUint(value, 10, 63)
	if err != nil || n > 1 {
		return bodyError(ErrMalformedLength, strings.ToLower(name), "must be sent once, as the content length in bytes")
	}
	s.Length = int64(length)
	return nil
}

// parseTrailerHeader reads from x-amz-trailer which checksum the trailer will carry. Other trailer fields are not
// supported.
func (s *BodySpec) parseTrailerHeader(r *Request, mode PayloadMode) error {
	value, n := r.firstHeader("X-Amz-Trailer")
	if n == 0 {
		return nil
	}
	a, ok := algorithmOfHeader(strings.TrimSpace(value))
	switch {
	case !mode.hasTrailer():
		return bodyError(ErrMalformedTrailer, "x-amz-trailer", "x-amz-content-sha256 does not declare a trailer")
	case n > 1 || !ok:
		return bodyError(ErrMalformedTrailer, "x-amz-trailer", "must name exactly one x-amz-checksum-<algorithm>")
	case s.HasChecksum:
		return checksumError(ErrMalformedChecksum, "x-amz-checksum-*",
			"send only one checksum, in either a header or the trailer")
	}
	s.Checksum.Algorithm, s.InTrailer = a, true
	return nil
}

// checkSDKAlgorithm checks that x-amz-sdk-checksum-algorithm matches the checksum that the request carries.
func (s *BodySpec) checkSDKAlgorithm(r *Request) error {
	value, n := r.firstHeader("X-Amz-Sdk-Checksum-Algorithm")
	if n == 0 {
		return nil
	}
	a, err := ParseAlgorithm(value)
	if err != nil {
		return err
	}
	if n > 1 || (a != s.Checksum.Algorithm && !(s.HasMD5 && s.Checksum.Algorithm == NoAlgorithm)) {
		return checksumError(ErrMalformedChecksum, "x-amz-sdk-checksum-algorithm",
			"send the corresponding checksum in a header or in the trailer")
	}
	return nil
}

// BodyVerifier reads the content of a request while verifying its framing, signatures, length and digests.
//
// Bytes are returned before they are verified: only io.EOF confirms that all of them were correct. Any other
// error is permanent, and means that all bytes must be discarded.
type BodyVerifier struct {
	src     io.Reader
	payload Payload
	spec    BodySpec
	parser  *ChunkParser // nil unless the body is aws-chunked
	hasher  *Hasher
	feeder  DigestFeeder // nil unless UseFeeder was called
	sums    Sums
	err     error
}

// NewBodyVerifier returns a verifying reader of the content of src, the raw request body. s comes from NewBodySpec;
// if it has no checksum algorithm, the caller may set one.
func NewBodyVerifier(src io.Reader, p Payload, s BodySpec) *BodyVerifier {
	b := &BodyVerifier{src: src, payload: p, spec: s}
	b.hasher = NewHasher(HasherOptions{
		SkipMD5:   s.SkipMD5 && !s.HasMD5,
		SHA256:    p.Mode == Hashed,
		Algorithm: s.Checksum.Algorithm,
	})
	if p.Mode.Chunked() {
		var declared []string
		if s.InTrailer {
			declared = []string{strings.ToLower(s.Checksum.Algorithm.HeaderName())}
		}
		b.parser = NewChunkParser(p, s.Length, declared)
	}
	return b
}

// UseFeeder leaves the MD5 and the SHA-256 of the whole content to f. It must precede the first Read.
func (b *BodyVerifier) UseFeeder(f DigestFeeder) {
	b.feeder = f
	f.Begin(b.hasher.md5, b.hasher.sha256)
}

// Read reads decoded content. It returns io.EOF only if the content was complete and correct. Chunked bodies
// are decoded in place in p, so a large p is most efficient.
//
// Errors: an *Error for an invalid body or digest; errors of src and of a DigestFeeder are returned unwrapped.
func (b *BodyVerifier) Read(p []byte) (int, error) {
	if b.err != nil || len(p) == 0 {
		return 0, b.err
	}
	for empty := 0; empty < emptyReadsMax; {
		n, err := b.src.Read(p)
		if n == 0 {
			empty++
		}
		n, b.err = b.decodeAndHash(p[:n])
		if b.err != nil {
			return 0, b.err
		}
		if err != nil {
			b.err = b.verifyAtEOF(err)
			return n, b.err
		}
		if n > 0 {
			return n, nil
		}
	}
	b.err = io.ErrNoProgress
	return 0, b.err
}

// Sums returns the digests of the content. They are zero until Read has returned io.EOF.
func (b *BodyVerifier) Sums() Sums { return b.sums }

// decodeAndHash strips chunk framing from p in place, hashes the content, and returns its length.
func (b *BodyVerifier) decodeAndHash(p []byte) (int, error) {
	kept := len(p)
	if b.parser != nil {
		kept = 0
		for rest := p; len(rest) > 0; {
			data, used, err := b.parser.Parse(rest)
			if err != nil {
				return 0, err
			}
			kept += copy(p[kept:], data)
			rest = rest[used:]
		}
	}

	if b.feeder == nil {
		b.hasher.Write(p[:kept])
	} else {
		b.hasher.writeSizeAndChecksum(p[:kept])
		if err := b.feeder.Feed(p[:kept]); err != nil {
			return 0, err
		}
	}
	if b.spec.Length >= 0 && b.hasher.size > b.spec.Length {
		return 0, bodyError(ErrBodyTooLong, strconv.FormatInt(b.hasher.size, 10)+" bytes",
			"the declared length is "+strconv.FormatInt(b.spec.Length, 10))
	}
	return kept, nil
}

// verifyAtEOF handles the error that ended src. It returns io.EOF only if the whole body is valid.
func (b *BodyVerifier) verifyAtEOF(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		e := bodyError(ErrIncompleteBody, "", "the connection closed before the end of the body")
		e.Cause = err
		return e
	}
	if err != io.EOF {
		return err
	}
	if b.parser != nil {
		if err := b.parser.Finish(); err != nil {
			return err
		}
	}

	if b.spec.Length >= 0 && b.hasher.size < b.spec.Length {
		return bodyError(ErrIncompleteBody, strconv.FormatInt(b.hasher.size, 10)+" bytes",
			"the declared length is "+strconv.FormatInt(b.spec.Length, 10))
	}

	if b.feeder != nil {
		if err := b.feeder.Flush(); err != nil {
			return err
		}
	}
	sums := b.hasher.Sums()
	if err := b.verifyDigests(&sums); err != nil {
		return err
	}
	b.sums = sums
	return io.EOF
}

// verifyDigests compares the computed digests with the digests declared by the client.
func (b *BodyVerifier) verifyDigests(sums *Sums) error {
	if b.payload.Mode == Hashed && !constantTimeEqual(&sums.SHA256, &b.payload.SHA256) {
		return checksumError(ErrContentSHA256Mismatch, "", "hash the body exactly as it is sent")
	}
	if b.spec.HasMD5 && sums.MD5 != b.spec.MD5 {
		return checksumError(ErrMD5Mismatch, "", "hash the body exactly as it is sent")
	}

	want, known := b.spec.Checksum, b.spec.HasChecksum
	if b.spec.InTrailer {
		var err error
		if want, err = ParseChecksum(want.Algorithm, b.parser.Trailer()[0].Value); err != nil {
			return err
		}
		known = true
	}

	if known && sums.Checksum != want {
		return checksumError(ErrChecksumMismatch, strings.ToLower(want.Algorithm.HeaderName()), "")
	}
	return nil
}

// StripChunkedEncoding removes aws-chunked from a Content-Encoding value, because it describes the transfer rather
// than the object.
func StripChunkedEncoding(encoding string) string {
	var kept []string
	for piece := range strings.SplitSeq(encoding, ",") {
		if coding := strings.TrimSpace(piece); coding != "" && !strings.EqualFold(coding, "aws-chunked") {
			kept = append(kept, piece) // with its spaces, as in S3
		}
	}
	return strings.TrimSpace(strings.Join(kept, ","))
}
