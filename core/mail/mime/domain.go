package mime

import (
	"strings"
	"unicode"

	"golang.org/x/net/idna"
	"golang.org/x/text/unicode/norm"
)

// domainMax is the longest domain that is converted, in bytes. Punycode takes quadratic time.
const domainMax = 255

// IsASCII reports whether text consists of ASCII characters only.
func IsASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}

// WithASCIIDomain returns an email address with its internationalized domain in ASCII form (RFC 5890), such
// as xn--bcher-kva.example for bücher.example. An invalid domain is left unchanged.
func WithASCIIDomain(address string) string {
	at := strings.LastIndexByte(address, '@') + 1
	if domain := address[at:]; at > 0 && !IsASCII(domain) && len(domain) <= domainMax {
		if ascii, err := idna.Lookup.ToASCII(domain); err == nil {
			return address[:at] + ascii
		}
	}
	return address
}

// NormalizeAddress returns the form in which email addresses are stored and compared: in lower case, in
// Unicode normalization form C, and with the domain in ASCII.
func NormalizeAddress(address string) string {
	return norm.NFC.String(strings.ToLower(WithASCIIDomain(address)))
}

// otherDomainForm converts an internationalized domain from Unicode to ASCII, or the reverse. It returns any
// other domain unchanged.
func otherDomainForm(domain string) string {
	if IsASCII(domain) && len(domain) <= domainMax && strings.Contains(strings.ToLower(domain), "xn--") {
		if converted, err := idna.Lookup.ToUnicode(domain); err == nil {
			return converted
		}
	}
	return WithASCIIDomain("@" + domain)[1:]
}
