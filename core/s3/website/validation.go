package website

import "strings"

// IsValidationKey reports whether a key is at a path where certificate authorities look for proof of control
// over a host. Whoever can answer there can obtain certificates for the host, so no bucket may.
//
// Source: RFC 8555 §8.3; CA/Browser Forum Baseline Requirements §3.2.2.4.18.
func IsValidationKey(key string) bool {
	return strings.HasPrefix(key, ".well-known/acme-challenge/") ||
		strings.HasPrefix(key, ".well-known/pki-validation/")
}
