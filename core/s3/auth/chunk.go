package auth

import (
	"bytes"
	"crypto/sha256"
	"hash"
	"slices"
	"strconv"
	"strings"
)

// TrailerField is one name:value line in the trailer of an aws-chunked body.
type TrailerField struct{ Name, Value string }

// chunkState is the element of the encoding that a ChunkParser expects next.
type chunkState uint8

const (
	wantHeader        chunkState = iota // SIZE[;chunk-signature=HEX]CRLF
	wantData                            // chunkRemaining more bytes of data
	wantDataEnd                         // the CRLF after a chunk's data
	wantLastEnd                         // the CRLF after the empty chunk, if there is no trailer
	wantTrailer                         // a trailer line, or the empty line that ends the trailer
	wantOptionalBlank                   // complete; an empty line may follow an unsigned trailer
	wantEOF                             // complete; any further byte is an error
)

// ChunkParser is an incremental parser for the aws-chunked encoding. It does no I/O: it is given bytes as
// they arrive, returns subslices of them as data, and buffers only the current line.
//
// Data is returned before its chunk's signature is verified, because verification needs the whole chunk,
// which may be up to 5 GiB. The data is valid only once [ChunkParser.Finish] has returned nil.
//
// Chunk lines must end with CRLF. For compatibility with some signers, trailer lines may end with a bare LF,
// and an empty line may precede the trailer signature.
type ChunkParser struct {
	mode     PayloadMode
	chain    *signatureChain // nil if chunks are unsigned
	declared []string

	state          chunkState
	chunkRemaining int64 // data bytes left in the current chunk
	bodyRemaining  int64 // decoded bytes expected in later chunks
	chunkSignature [32]byte
	sum            hash.Hash
	line           [trailerLineMax]byte
	lineLen        int // bytes buffered in line
	blankLines     int // empty lines before the trailer's signature
	trailerSigned  bool

	trailer []TrailerField
	err     error
}

// NewChunkParser returns a parser for a body whose decoded length is decoded. declared lists the lower-case
// names of exactly the fields that the trailer must contain, and is retained. The payload mode must be
// chunked.
func NewChunkParser(p Payload, decoded int64, declared []string) *ChunkParser {
	c := &ChunkParser{mode: p.Mode, declared: declared, bodyRemaining: decoded}
	if p.Mode.hasSignedChunks() {
		c.chain, c.sum = new(*p.chain), sha256.New()
	}
	return c
}

// Trailer returns the trailer's fields in the order received, excluding the signature.
func (c *ChunkParser) Trailer() []TrailerField { return c.trailer }

// Parse consumes src up to and including the next run of data. It returns that run, a subslice of src, and
// the number of bytes consumed. Call it repeatedly until src is exhausted. Errors are permanent.
func (c *ChunkParser) Parse(src []byte) (data []byte, n int, err error) {
	for c.err == nil && n < len(src) {
		switch c.state {
		case wantData:
			run := src[n:][:min(int64(len(src)-n), c.chunkRemaining)]
			c.chunkRemaining -= int64(len(run))
			if c.sum != nil {
				c.sum.Write(run)
			}
			if c.chunkRemaining == 0 {
				c.state = wantDataEnd
			}
			return run, n + len(run), nil
		case wantEOF:
			c.err = bodyError(ErrMalformedChunk, "bytes after the end of the body", "")
		default:
			line, used, ok := c.readLine(src[n:])
			n += used
			if ok {
				c.err = c.parseLine(line)
			}
		}
	}
	return nil, n, c.err
}

// Finish signals the end of the input. It returns nil if the body was complete and valid.
func (c *ChunkParser) Finish() error {
	if c.err == nil && (c.state < wantOptionalBlank || c.lineLen > 0) {
		c.err = bodyError(ErrIncompleteBody, "chunked body", "send all chunks and the trailer")
	}
	if c.err == nil && c.bodyRemaining > 0 {
		c.err = bodyError(ErrIncompleteBody, "chunked body",
			"the content is shorter than x-amz-decoded-content-length")
	}
	return c.err
}

// readLine accumulates input up to the next LF, across calls. ok reports whether the line is complete. The
// line is valid until the next call.
func (c *ChunkParser) readLine(src []byte) (line []byte, used int, ok bool) {
	limit := c.lineLimit()
	i := bytes.IndexByte(src, '\n')
	if i < 0 {
		used = len(src)
	} else {
		used = i + 1
	}
	if c.lineLen+used > limit {
		c.err = bodyError(c.lineErrorKind(), "a line of the chunked body", "the line is too long")
		return nil, used, false
	}
	copy(c.line[c.lineLen:], src[:used])
	c.lineLen += used
	if i < 0 {
		return nil, used, false
	}
	line, c.lineLen = c.line[:c.lineLen], 0
	return line, used, true
}

// lineLimit returns the maximum length in bytes of the line expected in the current state.
func (c *ChunkParser) lineLimit() int {
	switch c.state {
	case wantHeader:
		return chunkLineMax
	case wantTrailer:
		return trailerLineMax
	}
	return len("\r\n")
}

// lineErrorKind returns the error kind for a malformed line in the current state.
func (c *ChunkParser) lineErrorKind() Kind {
	if c.state == wantTrailer {
		return ErrMalformedTrailer
	}
	return ErrMalformedChunk
}

// parseLine processes one complete line, including its line ending.
func (c *ChunkParser) parseLine(line []byte) error {
	if c.state == wantTrailer {
		return c.parseTrailerLine(bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r")))
	}
	body, ok := bytes.CutSuffix(line, []byte("\r\n"))
	if !ok {
		return bodyError(ErrMalformedChunk, "a line of the chunked body", "the line must end with CRLF")
	}
	if c.state == wantHeader {
		return c.parseChunkHeader(body)
	}
	if len(body) > 0 {
		return bodyError(ErrMalformedChunk, "the end of a chunk", "the data is longer than the chunk size")
	}

	switch c.state {
	case wantDataEnd:
		c.state = wantHeader
		return c.verifyChunkSignature()
	default: // wantLastEnd or wantOptionalBlank
		c.state = wantEOF
		return nil
	}
}

// parseChunkHeader parses a chunk header: SIZE or SIZE;chunk-signature=HEX.
func (c *ChunkParser) parseChunkHeader(line []byte) error {
	digits, signature, extended := bytes.Cut(line, []byte(";chunk-signature="))
	size, ok := parseChunkSize(digits)
	if !ok {
		return bodyError(ErrMalformedChunk, "the size of a chunk",
			"must be 1 to 16 hexadecimal digits, with no extension other than chunk-signature")
	}
	needsSignature := c.chain != nil
	isWellFormed := extended == needsSignature
	if isWellFormed && needsSignature {
		isWellFormed = decodeHexSHA256(&c.chunkSignature, string(signature))
	}
	if !isWellFormed {
		return bodyError(ErrMalformedChunk, "the signature of a chunk",
			"must be 64 hexadecimal digits in a signed chunk, and absent in an unsigned chunk")
	}
	if size > ChunkMax || size > c.bodyRemaining {
		return bodyError(ErrBodyTooLong, "a chunk",
			"the chunk exceeds x-amz-decoded-content-length or 5 GiB")
	}

	c.chunkRemaining = size
	c.bodyRemaining -= size
	if size > 0 {
		c.state = wantData
		return nil
	}

	c.state = wantLastEnd
	if c.mode.hasTrailer() {
		c.state = wantTrailer
	}
	return c.verifyChunkSignature()
}

// parseChunkSize parses 1 to 16 hexadecimal digits that fit in 63 bits.
func parseChunkSize(digits []byte) (int64, bool) {
	size, err := strconv.ParseUint(string(digits), 16, 63)
	return int64(size), err == nil && len(digits) <= 16
}

// verifyChunkSignature verifies the signature of the chunk that has just ended.
func (c *ChunkParser) verifyChunkSignature() error {
	if c.chain == nil {
		return nil
	}
	var sum [32]byte
	c.sum.Sum(sum[:0])
	c.sum.Reset()
	got := c.chain.signChunk(sum)
	if !constantTimeEqual(&got, &c.chunkSignature) {
		return bodyError(ErrChunkSignature, "", "the signature must cover the chunk's data and the previous "+
			"signature")
	}
	return nil
}

// parseTrailerLine parses NAME:VALUE, or the empty line that ends the trailer.
func (c *ChunkParser) parseTrailerLine(line []byte) error {
	if len(line) == 0 {
		return c.handleBlankTrailerLine()
	}
	name, value, ok := strings.Cut(string(line), ":")
	name, value = strings.ToLower(strings.TrimSpace(name)), strings.TrimSpace(value)
	if !ok || name == "" || c.trailerSigned {
		return bodyError(ErrMalformedTrailer, "trailer line", "each line must be name:value, with the signature "+
			"last")
	}
	if name == "x-amz-trailer-signature" && c.chain != nil {
		c.trailerSigned = true
		return c.verifyTrailerSignature(value)
	}

	if c.blankLines > 0 || len(c.trailer) == trailersMax {
		return bodyError(ErrMalformedTrailer, name, "at most 4 fields, then the signature")
	}
	c.trailer = append(c.trailer, TrailerField{name, value})
	return nil
}

// verifyTrailerSignature verifies the trailer's signature.
func (c *ChunkParser) verifyTrailerSignature(value string) error {
	var want [32]byte
	if !decodeHexSHA256(&want, value) {
		return bodyError(ErrMalformedTrailer, "x-amz-trailer-signature", "must be 64 hexadecimal digits")
	}
	got := c.chain.signTrailer(c.trailer)
	if !constantTimeEqual(&got, &want) {
		return bodyError(ErrTrailerSignature, "", "sign the name:value lines in the order sent, each followed by LF")
	}
	return nil
}

// handleBlankTrailerLine handles an empty line in the trailer.
func (c *ChunkParser) handleBlankTrailerLine() error {
	if c.chain != nil && !c.trailerSigned {
		c.blankLines++
		if c.blankLines > 1 {
			return bodyError(ErrTrailerSignature, "x-amz-trailer-signature", "the line is missing")
		}
		return nil
	}
	c.state = wantOptionalBlank
	if c.chain != nil {
		c.state = wantEOF
	}
	return c.checkDeclaredTrailers()
}

// checkDeclaredTrailers verifies that the trailer has exactly the fields declared in x-amz-trailer.
func (c *ChunkParser) checkDeclaredTrailers() error {
	if len(c.trailer) != len(c.declared) {
		return bodyError(ErrMalformedTrailer, "", "send exactly the fields listed in x-amz-trailer")
	}
	for _, name := range c.declared {
		if !slices.ContainsFunc(c.trailer, func(f TrailerField) bool { return f.Name == name }) {
			return bodyError(ErrMalformedTrailer, name, "listed in x-amz-trailer but missing from the trailer")
		}
	}
	return nil
}

// bodyError returns an Error for an invalid request body.
func bodyError(kind Kind, subject, hint string) *Error {
	return &Error{Op: "read body", Kind: kind, Subject: subject, Hint: hint}
}
