package auth

import (
	"errors"
	"io"
	"strconv"
	"strings"
)

// BodySpec is the description of a request's body by its headers, besides the signature.
type BodySpec struct {
	// Length is the number of bytes of content, without chunk framing; -1 when it is not known.
	Length int64
	// MD5 is the value of Content-MD5 when HasMD5.
	MD5    [16]byte
	HasMD5 bool
	// Checksum is the expected checksum if HasChecksum. Otherwise it has only an Algorithm. Then the value
	// comes in the trailer (InTrailer), or the caller wants a checksum that the client did not send. Zero
	// computes none.
	Checksum    Checksum
	HasChecksum bool
	InTrailer   bool
	// SkipMD5 computes no MD5 unless HasMD5. ETags need an MD5.
	SkipMD5 bool
}

// NewBodySpec reads the headers that describe the content: x-amz-decoded-content-length, Content-MD5,
// x-amz-trailer, x-amz-checksum-*, x-amz-sdk-checksum-algorithm.
//
// It is not for requests with the checksum of something other than their body (CompleteMultipartUpload).
// Errors: ErrMissingDecodedLength, ErrMalformedLength, ErrMalformedMD5, ErrMalformedChecksum,
// ErrUnknownAlgorithm, ErrMalformedTrailer.
func NewBodySpec(r *Request, p Payload) (BodySpec, error) {
	s := BodySpec{Length: r.ContentLength}
	if err := s.readLength(r, p.Mode); err != nil {
		return BodySpec{}, err
	}
	if value, n := r.header("Content-Md5"); n > 0 {
		if s.HasMD5 = true; n > 1 || !decodeBase64(s.MD5[:], value) {
			return BodySpec{}, refuseSum(ErrMalformedMD5, "Content-MD5", "give the base64 of 16 bytes, once")
		}
	}
	var err error
	if s.Checksum, err = headerChecksum(r.Header); err != nil {
		return BodySpec{}, err
	}
	s.HasChecksum = s.Checksum.Algorithm != NoAlgorithm
	if err := s.readTrailer(r, p.Mode); err != nil {
		return BodySpec{}, err
	}
	return s, s.checkSDK(r)
}

// readLength reads the length of the content of a chunked body.
func (s *BodySpec) readLength(r *Request, mode Mode) error {
	if !mode.Chunked() {
		return nil
	}
	const name = "X-Amz-Decoded-Content-Length"
	value, n := r.header(name)
	if n == 0 {
		return refuseBody(ErrMissingDecodedLength, strings.ToLower(name), "chunked bodies need it")
	}
	length, err := strconv.ParseUint(value, 10, 63)
	if err != nil || n > 1 {
		return refuseBody(ErrMalformedLength, strings.ToLower(name), "give the bytes of content, once")
	}
	s.Length = int64(length)
	return nil
}

// readTrailer reads which checksum the trailer will carry. No other fields are known in trailers.
func (s *BodySpec) readTrailer(r *Request, mode Mode) error {
	value, n := r.header("X-Amz-Trailer")
	if n == 0 {
		return nil
	}
	a, ok := algorithmOfHeader(strings.TrimSpace(value))
	switch {
	case !mode.trailed():
		return refuseBody(ErrMalformedTrailer, "x-amz-trailer", "x-amz-content-sha256 announces no trailer")
	case n > 1 || !ok:
		return refuseBody(ErrMalformedTrailer, "x-amz-trailer", "name one x-amz-checksum-<algorithm>")
	case s.HasChecksum:
		return refuseSum(ErrMalformedChecksum, "x-amz-checksum-*", "send one, in a header or in the trailer")
	}
	s.Checksum.Algorithm, s.InTrailer = a, true
	return nil
}

// checkSDK compares x-amz-sdk-checksum-algorithm with the checksum that is sent.
func (s *BodySpec) checkSDK(r *Request) error {
	value, n := r.header("X-Amz-Sdk-Checksum-Algorithm")
	if n == 0 {
		return nil
	}
	a, err := ParseAlgorithm(value)
	if err != nil {
		return err
	}
	if n > 1 || a != s.Checksum.Algorithm && !(s.HasMD5 && s.Checksum.Algorithm == NoAlgorithm) {
		return refuseSum(ErrMalformedChecksum, "x-amz-sdk-checksum-algorithm",
			"send the checksum it names in a header or in the trailer")
	}
	return nil
}

// Body reads the content of a request and verifies it: framing, signatures, length, hashes.
//
// Bytes are returned before they are verified. Only io.EOF says that all were correct. Any other error is
// final, and means that no byte may be kept.
type Body struct {
	src     io.Reader
	payload Payload
	spec    BodySpec
	parser  *ChunkParser // nil: the body is the content
	hasher  *Hasher
	sums    Sums
	err     error
}

// NewBody returns a reader of the content of src, the body as it comes over the wire. The spec is from
// NewBodySpec. If it has no Algorithm, the caller may set one.
func NewBody(src io.Reader, p Payload, s BodySpec) *Body {
	b := &Body{src: src, payload: p, spec: s}
	b.hasher = NewHasher(HasherOptions{
		SkipMD5: s.SkipMD5 && !s.HasMD5, SHA256: p.Mode == Hashed, Algorithm: s.Checksum.Algorithm,
	})
	if p.Mode.Chunked() {
		var declared []string
		if s.InTrailer {
			declared = []string{strings.ToLower(s.Checksum.Algorithm.Header())}
		}
		b.parser = NewChunkParser(p, s.Length, declared)
	}
	return b
}

// Read reads content. It returns io.EOF only when the content was complete and correct.
//
// Chunked bodies are decoded in place in p, without another buffer; a large p is fast. Errors: *Error with a
// kind of bodies or digests; errors of src, unwrapped.
func (b *Body) Read(p []byte) (int, error) {
	if b.err != nil || len(p) == 0 {
		return 0, b.err
	}
	for empty := 0; empty < emptyReadsMax; {
		n, err := b.src.Read(p)
		if n == 0 {
			empty++
		}
		if n, b.err = b.decode(p[:n]); b.err != nil {
			return 0, b.err
		}
		if err != nil {
			b.err = b.end(err)
			return n, b.err
		}
		if n > 0 {
			return n, nil
		}
	}
	b.err = io.ErrNoProgress
	return 0, b.err
}

// Sums returns the digests of the content; zero until Read has returned io.EOF.
func (b *Body) Sums() Sums { return b.sums }

// decode decodes the read bytes in place, hashes them, and returns how much content is left in p.
func (b *Body) decode(p []byte) (int, error) {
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
	b.hasher.Write(p[:kept])
	if b.spec.Length >= 0 && b.hasher.size > b.spec.Length {
		return 0, refuseBody(ErrBodyTooLong, strconv.FormatInt(b.hasher.size, 10)+" bytes",
			"announced were "+strconv.FormatInt(b.spec.Length, 10))
	}
	return kept, nil
}

// end returns io.EOF at the end of src if everything was correct.
func (b *Body) end(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		e := refuseBody(ErrIncompleteBody, "", "the connection ended within the body")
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
		return refuseBody(ErrIncompleteBody, strconv.FormatInt(b.hasher.size, 10)+" bytes",
			"announced were "+strconv.FormatInt(b.spec.Length, 10))
	}
	sums := b.hasher.Sums()
	if err := b.compare(&sums); err != nil {
		return err
	}
	b.sums = sums
	return io.EOF
}

// compare compares the digests with those that the client announced.
func (b *Body) compare(sums *Sums) error {
	if b.payload.Mode == Hashed && !equal(&sums.SHA256, &b.payload.SHA256) {
		return refuseSum(ErrContentSHA256Mismatch, "", "hash the body exactly as it is sent")
	}
	if b.spec.HasMD5 && sums.MD5 != b.spec.MD5 {
		return refuseSum(ErrMD5Mismatch, "", "hash the body exactly as it is sent")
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
		return refuseSum(ErrChecksumMismatch, strings.ToLower(want.Algorithm.Header()), "")
	}
	return nil
}

// StripChunked removes aws-chunked from a value of Content-Encoding: it describes the wire, not the object.
func StripChunked(encoding string) string {
	var kept []string
	for piece := range strings.SplitSeq(encoding, ",") {
		if piece = strings.TrimSpace(piece); piece != "" && !strings.EqualFold(piece, "aws-chunked") {
			kept = append(kept, piece)
		}
	}
	return strings.Join(kept, ",")
}
