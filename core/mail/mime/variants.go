package mime

import (
	"bytes"
	"cmp"
	"net/url"
	"slices"
	"strings"
)

// addressFields lists the header fields that hold address lists.
var addressFields = envelopeFields[fromField : bccField+1]

// SearchValues returns the UTF-8 texts that SEARCH examines for a header field. The first is the decoded
// value. It is followed by the forms in which a client displays the value, and a user therefore types it:
// with single spaces, with addresses as "Name <local@domain>" and their domains in both forms, and with file
// names decoded.
func (f Field) SearchValues() []string {
	value := f.DecodedValue()
	values := []string{value, collapseSpaces(value)}
	switch {
	case len(f.Value) > envelopeMax:
	case slices.ContainsFunc(addressFields, f.HasName):
		var plain, other []string
		for _, a := range appendAddresses(nil, f.Value) {
			if a.mailbox != missingMailbox && a.domain != "" && a.domain != missingDomain && a.domain != syntaxError {
				prefix := decodeEncodedWords([]byte(collapseSpaces(a.name) + " <" + a.mailbox + "@"))
				domain := toUTF8([]byte(a.domain), "")
				plain, other = append(plain, prefix+domain+">"), append(other, prefix+otherDomainForm(domain)+">")
			}
		}
		values = append(values, strings.Join(plain, ", "), strings.Join(other, ", "))
	case bytes.IndexByte(f.Value, '*') >= 0 && (f.HasName("Content-Type") || f.HasName("Content-Disposition")):
		s := newScanner(f.Value)
		for _, p := range s.readParams() {
			values = append(values, p.decodedValue())
		}
	}
	return slices.Compact(values)
}

// decodedValue returns a parameter's value in UTF-8 (RFC 2231 §4).
func (p param) decodedValue() string {
	parts := strings.SplitN(p.value, "'", 3)
	if !strings.HasSuffix(p.name, "*") || len(parts) < 3 {
		return decodeEncodedWords([]byte(p.value))
	}
	text, _ := url.PathUnescape(parts[2]) // empty if malformed
	return toUTF8([]byte(cmp.Or(text, parts[2])), parts[0])
}
