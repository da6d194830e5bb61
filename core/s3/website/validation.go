package website

import "strings"

// IsDomainValidationKey reports whether a key is under a path at which certificate authorities validate control of
// a domain. Anyone who can serve these paths can obtain certificates for the host, so buckets must not serve
// them.
//
// Source: RFC 8555 §8.3; CA/Browser Forum Baseline Requirements §3.2.2.4.18.
func IsDomainValidationKey(key string) bool {
	return strings.HasPrefix(key, ".well-known/acme-challenge/") ||
		strings.HasPrefix(key, ".well-known/pki-validation/")
}
