package mime

import (
	"bytes"
	"cmp"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/encoding/unicode"
)

// charsetAliases maps charset names that mailers use, and that the registries lack, to known names. Text that
// claims to be ASCII often is not.
var charsetAliases = map[string]string{
	"cp874":             "windows-874",
	"cp932":             "shift_jis",
	"cp936":             "gbk",
	"cp949":             "euc-kr",
	"cp950":             "big5",
	"latin-1":           "latin1",
	"unicode-1-1-utf-7": "utf-7",
	"us-ascii":          "utf-8",
	"ascii":             "utf-8",
}

// DecodeCharset converts text from the named charset to UTF-8. It reports false if the charset is unknown.
func DecodeCharset(text, charset string) (string, bool) {
	return toUTF8([]byte(text), charset), lookupCharset(charset) != nil
}

// lookupCharset returns the encoding with the given name, or nil. It prefers the meaning that web browsers
// give to a name, which is often a superset of the registered charset.
func lookupCharset(name string) encoding.Encoding {
	name = strings.ToLower(name)
	if name == "" {
		return nil
	}
	name = cmp.Or(charsetAliases[name], name)
	if name == "utf-16" {
		return unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)
	}
	if e, err := htmlindex.Get(name); err == nil && e != encoding.Replacement {
		return e
	}
	e, _ := ianaindex.IANA.Encoding(name) // nil if it is unknown or not implemented
	return e
}

// toUTF8 converts text to UTF-8 from a charset. An unknown charset is treated as UTF-8, and bytes that are not
// valid UTF-8 as Windows-1252.
func toUTF8(text []byte, charset string) string {
	if equalFold(cmp.Or(charsetAliases[strings.ToLower(charset)], charset), "utf-7") {
		return decodeUTF7(text)
	}
	e := lookupCharset(charset)
	if e == nil && bytes.Contains(text, []byte("\x1b$B")) { // Japanese mailers often omit the charset
		e = japanese.ISO2022JP
	}
	if e != nil && e != unicode.UTF8 {
		if decoded, err := e.NewDecoder().Bytes(text); err == nil {
			text = decoded
		}
	}

	if utf8.Valid(text) {
		return string(text)
	}
	var out strings.Builder
	for len(text) > 0 {
		r, n := utf8.DecodeRune(text)
		if r == utf8.RuneError && n == 1 {
			r = charmap.Windows1252.DecodeByte(text[0])
		}
		out.WriteRune(r)
		text = text[n:]
	}
	return out.String()
}

// decodeUTF7 converts text from UTF-7 (RFC 2152), which Microsoft Exchange uses in delivery reports.
func decodeUTF7(text []byte) string {
	var out strings.Builder
	decoder := unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM).NewDecoder()
	for {
		plain, rest, found := bytes.Cut(text, []byte("+"))
		out.WriteString(toUTF8(plain, "utf-8"))
		if !found {
			return out.String()
		}
		text = bytes.TrimLeftFunc(rest, func(r rune) bool { return keepBase64Rune(r) >= 0 })
		units := decodeBase64(rest[:len(rest)-len(text)])
		if decoded, err := decoder.Bytes(units[:len(units)&^1]); err == nil && len(decoded) > 0 {
			out.Write(decoded)
		} else {
			out.WriteByte('+')
		}
		text = bytes.TrimPrefix(text, []byte("-"))
	}
}
