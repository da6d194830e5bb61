package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"hash"
)

// emptySHA256 is the SHA-256 of the empty string, in hexadecimal.
const emptySHA256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

// signingKey is the key derived from a secret for one day, region and service.
type signingKey [32]byte

// hmacSHA256 returns the HMAC-SHA256 of the concatenated message strings.
func hmacSHA256(key []byte, message ...string) (sum [32]byte) {
	h := hmac.New(sha256.New, key)
	var buf [128]byte
	for _, m := range message {
		for len(m) > 0 {
			n := copy(buf[:], m)
			h.Write(buf[:n])
			m = m[n:]
		}
	}
	h.Sum(sum[:0])
	return sum
}

// deriveKey derives the SigV4 signing key for a secret and credential scope.
func deriveKey(secret Secret, s credentialScope) signingKey {
	day := hmacSHA256([]byte("AWS4"+string(secret)), s.day)
	region := hmacSHA256(day[:], s.region)
	service := hmacSHA256(region[:], s.service)
	return hmacSHA256(service[:], scopeTerminator)
}

// sign returns the signature over a string to sign.
func (k *signingKey) sign(stringToSign []byte) (sum [32]byte) {
	h := hmac.New(sha256.New, k[:])
	h.Write(stringToSign)
	h.Sum(sum[:0])
	return sum
}

// constantTimeEqual compares two signatures or hashes in constant time.
func constantTimeEqual(a, b *[32]byte) bool { return subtle.ConstantTimeCompare(a[:], b[:]) == 1 }

// appendStringToSign appends the SigV4 string to sign for a canonical request.
func appendStringToSign(dst []byte, amzDate string, s credentialScope, canonical []byte) []byte {
	dst = append(dst, algorithmV4...)
	dst = append(dst, '\n')
	dst = append(dst, amzDate...)
	dst = append(dst, '\n')
	dst = s.append(dst)
	dst = append(dst, '\n')
	sum := sha256.Sum256(canonical)
	return hex.AppendEncode(dst, sum[:])
}

// signatureChain signs the chunks of one body. Each signature covers the previous signature, starting from
// the request's. Create it with newSignatureChain.
type signatureChain struct {
	h       hash.Hash // HMAC with the signing key
	amzDate string
	scope   string
	prev    [32]byte
	buf     []byte
}

// newSignatureChain returns a chain seeded with the request's signature.
func newSignatureChain(k *signingKey, amzDate string, s credentialScope, seed [32]byte) *signatureChain {
	return &signatureChain{
		h:       hmac.New(sha256.New, k[:]),
		amzDate: amzDate,
		scope:   string(s.append(nil)),
		prev:    seed,
		buf:     make([]byte, 0, 320),
	}
}

// signChunk returns the signature of a chunk, given the SHA-256 of its data, and advances the chain.
func (c *signatureChain) signChunk(sum [32]byte) [32]byte {
	c.beginStringToSign("AWS4-HMAC-SHA256-PAYLOAD\n")
	c.buf = append(c.buf, emptySHA256...)
	c.buf = append(c.buf, '\n')
	return c.finishSignature(sum)
}

// signTrailer returns the signature of a trailer, given the SHA-256 of its canonical lines, and advances the
// chain.
func (c *signatureChain) signTrailer(sum [32]byte) [32]byte {
	c.beginStringToSign("AWS4-HMAC-SHA256-TRAILER\n")
	return c.finishSignature(sum)
}

// beginStringToSign writes the prefix that the strings to sign of chunks and trailers share.
func (c *signatureChain) beginStringToSign(kind string) {
	c.buf = append(c.buf[:0], kind...)
	c.buf = append(c.buf, c.amzDate...)
	c.buf = append(c.buf, '\n')
	c.buf = append(c.buf, c.scope...)
	c.buf = append(c.buf, '\n')
	c.buf = hex.AppendEncode(c.buf, c.prev[:])
	c.buf = append(c.buf, '\n')
}

// finishSignature appends sum to the string to sign, signs it, and advances the chain.
func (c *signatureChain) finishSignature(sum [32]byte) [32]byte {
	c.buf = hex.AppendEncode(c.buf, sum[:])
	c.h.Reset()
	c.h.Write(c.buf)
	c.h.Sum(c.prev[:0])
	return c.prev
}
