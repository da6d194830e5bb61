package auth

import (
	"slices"
	"strings"
)

// PayloadMode is the way in which a signature covers the request body, as selected by x-amz-content-sha256.
type PayloadMode uint8

// The payload modes. The zero value, Unsigned, does not cover the body.
const (
	Unsigned            PayloadMode = iota // a plain body, not signed
	Hashed                                 // the body's SHA-256 is in the signature
	SignedChunks                           // aws-chunked, every chunk signed
	SignedChunksTrailer                    // aws-chunked, every chunk and the trailer signed
	UnsignedTrailer                        // aws-chunked, a trailer, nothing signed
)

// modeNames maps payload modes to values of x-amz-content-sha256. For Hashed, the value is the hash itself.
var modeNames = [...]string{
	Unsigned:            "UNSIGNED-PAYLOAD",
	Hashed:              "",
	SignedChunks:        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
	SignedChunksTrailer: "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
	UnsignedTrailer:     "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
}

// Chunked reports whether the body comes in the aws-chunked encoding.
func (m PayloadMode) Chunked() bool { return m >= SignedChunks }

// hasSignedChunks reports whether chunks carry signatures.
func (m PayloadMode) hasSignedChunks() bool { return m == SignedChunks || m == SignedChunksTrailer }

// hasTrailer reports whether a trailer may follow the chunks.
func (m PayloadMode) hasTrailer() bool { return m == SignedChunksTrailer || m == UnsignedTrailer }

// Payload holds the state needed to verify a body against its request's signature. The zero Payload is an
// unsigned body.
type Payload struct {
	Mode   PayloadMode
	SHA256 [32]byte // Hashed only

	chain *signatureChain // seeded with the request's signature; signed chunks only
}

// parsePayload parses a value of x-amz-content-sha256.
func parsePayload(value string) (Payload, error) {
	if i := slices.Index(modeNames[:], value); i >= 0 && PayloadMode(i) != Hashed {
		return Payload{Mode: PayloadMode(i)}, nil
	}
	if strings.TrimSuffix(value, "-TRAILER") == "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD" {
		return Payload{}, verifyError(ErrUnsupportedMechanism, "SigV4A", "sign chunks with AWS4-HMAC-SHA256")
	}

	p := Payload{Mode: Hashed}
	if !decodeHexSHA256(&p.SHA256, value) {
		return Payload{}, verifyError(ErrMalformedContentSHA256, "X-Amz-Content-Sha256",
			"must be UNSIGNED-PAYLOAD, a STREAMING- value or 64 hexadecimal digits")
	}
	return p, nil
}
