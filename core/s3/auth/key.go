package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"hash"
)

// emptySHA256 is the SHA-256 of the empty string, in hexadecimal.
const emptySHA256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

// signingKey is the key derived from a secret for one day, region and service.
type signingKey [32]byte

// hmacSHA256 returns the HMAC-SHA256 of a message.
func hmacSHA256(key, message []byte) (sum [32]byte) {
	h := hmac.New(sha256.New, key)
	h.Write(message)
	h.Sum(sum[:0])
	return sum
}

// deriveKey derives the SigV4 signing key for a secret and credential scope.
func deriveKey(secret Secret, s credentialScope) signingKey {
	day := hmacSHA256([]byte("AWS4"+string(secret)), []byte(s.day))
	region := hmacSHA256(day[:], []byte(s.region))
	service := hmacSHA256(region[:], []byte(s.service))
	return hmacSHA256(service[:], []byte(scopeTerminator))
}

// sign returns the signature over a string to sign.
func (k *signingKey) sign(stringToSign []byte) [32]byte { return hmacSHA256(k[:], stringToSign) }

// constantTimeEqual compares two signatures or hashes in constant time.
func constantTimeEqual(a, b *[32]byte) bool { return subtle.ConstantTimeCompare(a[:], b[:]) == 1 }

// stringToSign returns the SigV4 string to sign for a canonical request.
func (c *authClaim) stringToSign(canonical []byte) []byte {
	sum := sha256.Sum256(canonical)
	return fmt.Appendf(nil, "%s\n%s\n%s\n%x", algorithmV4, c.amzDate, c.scope, sum[:])
}

// signatureChain signs the chunks of one body. Each signature covers the previous signature, starting from
// the request's. Create it with newSignatureChain.
type signatureChain struct {
	h       hash.Hash // HMAC with the signing key
	amzDate string
	scope   string
	prev    [32]byte
}

// newSignatureChain returns a chain seeded with the request's signature.
func newSignatureChain(k *signingKey, c *authClaim) *signatureChain {
	return &signatureChain{
		h:       hmac.New(sha256.New, k[:]),
		amzDate: c.amzDate,
		scope:   c.scope.String(),
		prev:    c.signature,
	}
}

// signChunk returns the signature of a chunk, given the SHA-256 of its data, and advances the chain.
func (c *signatureChain) signChunk(sum [32]byte) [32]byte {
	return c.sign("PAYLOAD", emptySHA256+"\n"+hex.EncodeToString(sum[:]))
}

// signTrailer returns the signature of a trailer, and advances the chain.
func (c *signatureChain) signTrailer(fields []TrailerField) [32]byte {
	h := sha256.New()
	for _, f := range fields {
		fmt.Fprintf(h, "%s:%s\n", f.Name, f.Value)
	}
	return c.sign("TRAILER", hex.EncodeToString(h.Sum(nil)))
}

// sign advances the chain by a string to sign of the given kind, which ends with the lines in hashes.
func (c *signatureChain) sign(kind, hashes string) [32]byte {
	c.h.Reset()
	fmt.Fprintf(c.h, "%s-%s\n%s\n%s\n%x\n%s", algorithmV4, kind, c.amzDate, c.scope, c.prev[:], hashes)
	c.h.Sum(c.prev[:0])
	return c.prev
}
