package s3

import (
	"strconv"
	"time"
	"unicode/utf8"
)

const (
	xmlHead      = `<?xml version="1.0" encoding="UTF-8"?>` + "\n"
	xmlNamespace = "http://s3.amazonaws.com/doc/2006-03-01/"
)

// doc builds an XML document by appending; element names are literals of this package. The zero value is
// empty.
type doc struct {
	b   []byte
	url bool // keys and the like are escaped: encoding-type=url
}

// begin starts the document with its root in S3's namespace.
func (d *doc) begin(root string) {
	d.b = append(d.b, xmlHead...)
	d.b = append(d.b, '<')
	d.b = append(d.b, root...)
	d.b = append(d.b, ` xmlns="`+xmlNamespace+`">`...)
}

// open starts an element.
func (d *doc) open(name string) {
	d.b = append(d.b, '<')
	d.b = append(d.b, name...)
	d.b = append(d.b, '>')
}

// close ends an element.
func (d *doc) close(name string) {
	d.b = append(d.b, '<', '/')
	d.b = append(d.b, name...)
	d.b = append(d.b, '>')
}

// text adds an element with text.
func (d *doc) text(name, value string) {
	d.open(name)
	d.b = appendText(d.b, value)
	d.close(name)
}

// some adds an element if its text is not empty.
func (d *doc) some(name, value string) {
	if value != "" {
		d.text(name, value)
	}
}

// key adds an element that encoding-type escapes. Without it, characters that XML 1.0 does not allow are
// written as references (&#x1;), as S3 does. So the key is exact, and most clients can read it.
func (d *doc) key(name, value string) {
	d.open(name)
	if d.url {
		d.b = appendEscaped(d.b, value)
	} else {
		d.b = appendChars(d.b, value, true)
	}
	d.close(name)
}

// someKey is key unless the text is empty.
func (d *doc) someKey(name, value string) {
	if value != "" {
		d.key(name, value)
	}
}

// int adds an element with a number.
func (d *doc) int(name string, value int64) {
	d.open(name)
	d.b = strconv.AppendInt(d.b, value, 10)
	d.close(name)
}

// bool adds an element with true or false.
func (d *doc) bool(name string, value bool) {
	d.open(name)
	d.b = strconv.AppendBool(d.b, value)
	d.close(name)
}

// time adds an element with a time in whole seconds, as HTTP's headers show it: tools compare the two.
func (d *doc) time(name string, value time.Time) {
	d.open(name)
	d.b = value.UTC().AppendFormat(d.b, time.RFC3339) // several times faster than any other layout
	d.b = append(d.b[:len(d.b)-len("Z")], ".000Z"...)
	d.close(name)
}

// etag adds an ETag with its quotes.
func (d *doc) etag(value string) {
	d.b = append(d.b, "<ETag>&quot;"...)
	d.b = appendText(d.b, value)
	d.b = append(d.b, "&quot;</ETag>"...)
}

// owner adds an Owner element, or one of another name.
func (d *doc) owner(name, id string) {
	d.open(name)
	d.text("ID", id)
	d.text("DisplayName", id)
	d.close(name)
}

// appendText appends character data that every XML parser can read: characters that XML 1.0 does not allow
// become U+FFFD.
func appendText(dst []byte, s string) []byte { return appendChars(dst, s, false) }

// appendChars appends character data. Characters that XML 1.0 does not allow become references if exact, else
// U+FFFD.
func appendChars(dst []byte, s string, exact bool) []byte {
	plain := 0
	for plain < len(s) && isPlain[s[plain]] {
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
		case r == '\r' || exact && !inXML(r):
			dst = append(strconv.AppendInt(append(dst, "&#x"...), int64(r), 16), ';')
		case !inXML(r):
			dst = append(dst, "\ufffd"...)
		case r < utf8.RuneSelf:
			dst = append(dst, s[i])
		default:
			dst = utf8.AppendRune(dst, r)
		}
	}
	return dst
}

// isPlain tells the bytes that stand for themselves in character data.
var isPlain = func() (is [256]bool) {
	for c := ' '; c < utf8.RuneSelf; c++ {
		is[c] = c != '&' && c != '<' && c != '>'
	}
	return is
}()

// inXML reports whether XML 1.0 has a character.
func inXML(r rune) bool {
	return r >= ' ' && r != 0xfffe && r != 0xffff || r == '\t' || r == '\n' || r == '\r'
}
