package s3

import (
	"strconv"
	"time"
	"unicode/utf8"
)

const (
	xmlDeclaration = `<?xml version="1.0" encoding="UTF-8"?>` + "\n"
	xmlNamespace   = "http://s3.amazonaws.com/doc/2006-03-01/"
)

// xmlWriter builds an XML document by appending to a buffer. Element names are not escaped, and must be
// constants. The zero value is an empty document.
type xmlWriter struct {
	b          []byte
	urlEncoded bool // percent-encode keys and prefixes, for encoding-type=url
}

// openRoot writes the XML declaration and opens the root element in the S3 namespace.
func (d *xmlWriter) openRoot(root string) {
	d.b = append(d.b, xmlDeclaration...)
	d.b = append(d.b, '<')
	d.b = append(d.b, root...)
	d.b = append(d.b, ` xmlns="`+xmlNamespace+`">`...)
}

// open appends a start tag.
func (d *xmlWriter) open(name string) {
	d.b = append(d.b, '<')
	d.b = append(d.b, name...)
	d.b = append(d.b, '>')
}

// close appends an end tag.
func (d *xmlWriter) close(name string) {
	d.b = append(d.b, '<', '/')
	d.b = append(d.b, name...)
	d.b = append(d.b, '>')
}

// writeText appends an element with escaped text content.
func (d *xmlWriter) writeText(name, value string) {
	d.open(name)
	d.b = appendXMLText(d.b, value)
	d.close(name)
}

// writeTextIfNotEmpty appends a text element unless value is empty.
func (d *xmlWriter) writeTextIfNotEmpty(name, value string) {
	if value != "" {
		d.writeText(name, value)
	}
}

// writeKey appends an element that holds an object key or prefix, percent-encoded if encoding-type=url was
// requested. Otherwise, as in S3, characters that XML 1.0 does not allow are written as character references
// (&#x1;), which keeps the key exact and is readable by most clients.
func (d *xmlWriter) writeKey(name, value string) {
	d.open(name)
	if d.urlEncoded {
		d.b = appendPercentEncoded(d.b, value)
	} else {
		d.b = appendXMLChars(d.b, value, true)
	}
	d.close(name)
}

// writeKeyIfNotEmpty is like writeKey, but omits the element if value is empty.
func (d *xmlWriter) writeKeyIfNotEmpty(name, value string) {
	if value != "" {
		d.writeKey(name, value)
	}
}

// writeInt appends an element with a decimal integer.
func (d *xmlWriter) writeInt(name string, value int64) {
	d.open(name)
	d.b = strconv.AppendInt(d.b, value, 10)
	d.close(name)
}

// writeBool appends an element with the text true or false.
func (d *xmlWriter) writeBool(name string, value bool) {
	d.open(name)
	d.b = strconv.AppendBool(d.b, value)
	d.close(name)
}

// writeTime appends an element with a timestamp truncated to whole seconds. This matches the precision of
// HTTP headers, which tools compare with listings.
func (d *xmlWriter) writeTime(name string, value time.Time) {
	d.open(name)
	d.b = value.UTC().AppendFormat(d.b, time.RFC3339) // RFC3339 formats several times faster than any other layout
	d.b = append(d.b[:len(d.b)-len("Z")], ".000Z"...)
	d.close(name)
}

// writeETag appends an ETag element with the value in quotes.
func (d *xmlWriter) writeETag(value string) {
	d.b = append(d.b, "<ETag>&quot;"...)
	d.b = appendXMLText(d.b, value)
	d.b = append(d.b, "&quot;</ETag>"...)
}

// writeOwner appends an Owner or Initiator element for an access key ID.
func (d *xmlWriter) writeOwner(name, id string) {
	d.open(name)
	d.writeText("ID", id)
	d.writeText("DisplayName", id)
	d.close(name)
}

// appendXMLText appends escaped character data that every XML parser can read. Characters that XML 1.0 does not
// allow become U+FFFD.
func appendXMLText(dst []byte, s string) []byte { return appendXMLChars(dst, s, false) }

// appendXMLChars appends escaped character data. Characters that XML 1.0 does not allow become character
// references if exact is set, and U+FFFD otherwise.
func appendXMLChars(dst []byte, s string, exact bool) []byte {
	plain := 0
	for plain < len(s) && needsNoXMLEscape[s[plain]] {
		plain++
	}
	dst, s = append(dst, s[:plain]...), s[plain:]
	for i, r := range s {
		switch {
		case r == '&':
			dst = append(dst, "&amp;"...)
		case r == '<':
			dst = append(dst, "&lt;"...)
		case r == '>':
			dst = append(dst, "&gt;"...)
		case r == '\r' || exact && !isXMLChar(r):
			dst = append(strconv.AppendInt(append(dst, "&#x"...), int64(r), 16), ';')
		case !isXMLChar(r):
			dst = append(dst, "\ufffd"...)
		case r < utf8.RuneSelf:
			dst = append(dst, s[i])
		default:
			dst = utf8.AppendRune(dst, r)
		}
	}
	return dst
}

// needsNoXMLEscape marks the bytes that need no escaping in XML character data.
var needsNoXMLEscape = func() (is [256]bool) {
	for c := ' '; c < utf8.RuneSelf; c++ {
		is[c] = c != '&' && c != '<' && c != '>'
	}
	return is
}()

// isXMLChar reports whether XML 1.0 allows the character.
func isXMLChar(r rune) bool {
	return r >= ' ' && r != 0xfffe && r != 0xffff || r == '\t' || r == '\n' || r == '\r'
}
