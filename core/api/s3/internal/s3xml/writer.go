package s3xml

import (
	"strconv"
	"time"
	"unicode/utf8"

	"granary/core/s3/auth"
)

// The XML declaration and the namespace of S3 documents.
const (
	Declaration = `<?xml version="1.0" encoding="UTF-8"?>` + "\n"
	Namespace   = "http://s3.amazonaws.com/doc/2006-03-01/"
)

// Writer builds an XML document by appending to a buffer. Element names are not escaped, and must be
// constants. The zero value is an empty document.
type Writer struct {
	Buf        []byte
	URLEncoded bool // percent-encode keys and prefixes, for encoding-type=url
}

// OpenRoot writes the XML declaration and opens the root element in the S3 namespace.
func (w *Writer) OpenRoot(root string) {
	w.Buf = append(w.Buf, Declaration...)
	w.Buf = append(w.Buf, '<')
	w.Buf = append(w.Buf, root...)
	w.Buf = append(w.Buf, ` xmlns="`+Namespace+`">`...)
}

// Open appends a start tag.
func (w *Writer) Open(name string) {
	w.Buf = append(w.Buf, '<')
	w.Buf = append(w.Buf, name...)
	w.Buf = append(w.Buf, '>')
}

// Close appends an end tag.
func (w *Writer) Close(name string) {
	w.Buf = append(w.Buf, '<', '/')
	w.Buf = append(w.Buf, name...)
	w.Buf = append(w.Buf, '>')
}

// WriteText appends an element with escaped text content.
func (w *Writer) WriteText(name, value string) {
	w.Open(name)
	w.Buf = AppendText(w.Buf, value)
	w.Close(name)
}

// WriteNestedText appends an element whose only child is a text element.
func (w *Writer) WriteNestedText(parent, name, value string) {
	w.Open(parent)
	w.WriteText(name, value)
	w.Close(parent)
}

// WriteTextIfNotEmpty appends a text element unless value is empty.
func (w *Writer) WriteTextIfNotEmpty(name, value string) {
	if value != "" {
		w.WriteText(name, value)
	}
}

// WriteKey appends an element that holds an object key or prefix, percent-encoded if encoding-type=url was
// requested. Otherwise, as in S3, characters that XML 1.0 does not allow are written as character references
// (&#x1;), which keeps the key exact and is readable by most clients.
func (w *Writer) WriteKey(name, value string) {
	w.Open(name)
	if w.URLEncoded {
		w.Buf = auth.AppendEscapedPath(w.Buf, value)
	} else {
		w.Buf = appendXMLChars(w.Buf, value, true)
	}
	w.Close(name)
}

// WriteKeyIfNotEmpty is like WriteKey, but omits the element if value is empty.
func (w *Writer) WriteKeyIfNotEmpty(name, value string) {
	if value != "" {
		w.WriteKey(name, value)
	}
}

// WriteInt appends an element with a decimal integer.
func (w *Writer) WriteInt(name string, value int64) {
	w.Open(name)
	w.Buf = strconv.AppendInt(w.Buf, value, 10)
	w.Close(name)
}

// WriteBool appends an element with the text true or false.
func (w *Writer) WriteBool(name string, value bool) {
	w.Open(name)
	w.Buf = strconv.AppendBool(w.Buf, value)
	w.Close(name)
}

// WriteTime appends an element with a timestamp truncated to whole seconds. This matches the precision of
// HTTP headers, which tools compare with listings.
func (w *Writer) WriteTime(name string, value time.Time) {
	w.WriteTimeMillis(name, value.Truncate(time.Second))
}

// WriteTimeMillis appends an element with a timestamp truncated to milliseconds.
func (w *Writer) WriteTimeMillis(name string, value time.Time) {
	ms := value.Nanosecond() / 1e6
	w.Open(name)
	w.Buf = value.UTC().AppendFormat(w.Buf, time.RFC3339) // RFC3339 formats several times faster than any other layout
	w.Buf = append(w.Buf[:len(w.Buf)-len("Z")], '.', byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z')
	w.Close(name)
}

// WriteETag appends an ETag element with the value in quotes.
func (w *Writer) WriteETag(value string) {
	w.Buf = append(w.Buf, "<ETag>&quot;"...)
	w.Buf = AppendText(w.Buf, value)
	w.Buf = append(w.Buf, "&quot;</ETag>"...)
}

// WriteOwner appends an Owner or Initiator element for an access key ID.
func (w *Writer) WriteOwner(name, id string) {
	w.Open(name)
	w.WriteText("ID", id)
	w.WriteText("DisplayName", id)
	w.Close(name)
}

// AppendText appends escaped character data that every XML parser can read. Characters that XML 1.0 does not
// allow become U+FFFD.
func AppendText(dst []byte, s string) []byte { return appendXMLChars(dst, s, false) }

// appendXMLChars appends escaped character data. Characters that XML 1.0 does not allow become character
// references if exact is set, and U+FFFD otherwise.
func appendXMLChars(dst []byte, s string, exact bool) []byte {
	plain := 0
	for plain < len(s) && needsNoXMLEscape[s[plain]] {
		plain++
	}
	dst, s = append(dst, s[:plain]...), s[plain:]

	for _, r := range s {
		switch {
		case r == '&':
			dst = append(dst, "&amp;"...)
		case r == '<':
			dst = append(dst, "&lt;"...)
		case r == '>':
			dst = append(dst, "&gt;"...)
		case r == '\r' || (exact && !IsChar(r)):
			dst = append(strconv.AppendInt(append(dst, "&#x"...), int64(r), 16), ';')
		case !IsChar(r):
			dst = append(dst, "\ufffd"...)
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

// IsChar reports whether XML 1.0 allows the character.
func IsChar(r rune) bool {
	return (r >= ' ' && r != 0xfffe && r != 0xffff) || r == '\t' || r == '\n' || r == '\r'
}
