package imap

import (
	"encoding/base64"
	"encoding/binary"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// utf7 is the base64 of modified UTF-7, the encoding of mailbox names in IMAP4rev1 (RFC 3501 §5.1.3).
var utf7 = base64.NewEncoding("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+,").
	WithPadding(base64.NoPadding)

// encodeName returns a name in modified UTF-7.
func encodeName(name string) string {
	var out, units []byte
	for _, r := range name + " " { // The space ends the last run of base64.
		if r < ' ' || r > '~' {
			for _, unit := range utf16.AppendRune(nil, r) {
				units = binary.BigEndian.AppendUint16(units, unit)
			}
			continue
		}
		if len(units) > 0 {
			out, units = append(utf7.AppendEncode(append(out, '&'), units), '-'), units[:0]
		}
		if out = append(out, byte(r)); r == '&' {
			out = append(out, '-')
		}
	}
	return string(out[:len(out)-1])
}

// decodeName undoes encodeName. It refuses every text that encodeName would not write.
func decodeName(text string) (string, bool) {
	var name strings.Builder
	for rest := text; rest != ""; {
		plain, run, found := strings.Cut(rest, "&")
		name.WriteString(plain)
		if run, rest, _ = strings.Cut(run, "-"); found && run == "" {
			name.WriteByte('&')
		}
		raw, err := utf7.DecodeString(run)
		if err != nil {
			return "", false
		}
		units := make([]uint16, len(raw)/2)
		for i := range units {
			units[i] = binary.BigEndian.Uint16(raw[2*i:])
		}
		name.WriteString(string(utf16.Decode(units)))
	}
	return name.String(), encodeName(name.String()) == text
}

// mailbox reads the name of a mailbox, and returns it as UTF-8.
func (p *parser) mailbox() string {
	name := p.astring()
	ok := utf8.ValidString(name)
	switch {
	case p.enabled.has(utf8Names):
	case strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }):
		name = strings.ReplaceAll(name, "&-", "&") // Some clients send UTF-8 as soon as it is offered.
	default:
		name, ok = decodeName(name)
	}
	if !ok {
		p.refuse(no("CANNOT", "The name must be in modified UTF-7, or in UTF-8 after ENABLE UTF8=ACCEPT."))
	}
	return name
}

// encoded returns the name of a mailbox in the client's encoding.
func (s *session) encoded(name string) string {
	if s.enabled.has(utf8Names) {
		return name
	}
	return encodeName(name)
}

// mailbox returns the name of a mailbox as it stands in a response.
func (s *session) mailbox(name string) string {
	return astring(s.encoded(name), s.enabled.has(utf8Names))
}
