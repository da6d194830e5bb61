package imap

import (
	"encoding/base64"
	"encoding/binary"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// utf7Base64 is the base64 variant of modified UTF-7, the encoding of mailbox names in IMAP4rev1 (RFC 3501
// §5.1.3).
var utf7Base64 = base64.NewEncoding("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+,").
	WithPadding(base64.NoPadding)

// encodeUTF7 converts a mailbox name from UTF-8 to modified UTF-7.
func encodeUTF7(name string) string {
	var out, units []byte
	for _, r := range name + " " { // the extra space flushes the last base64 run
		if r < ' ' || r > '~' {
			for _, unit := range utf16.AppendRune(nil, r) {
				units = binary.BigEndian.AppendUint16(units, unit)
			}
			continue
		}
		if len(units) > 0 {
			out, units = append(utf7Base64.AppendEncode(append(out, '&'), units), '-'), units[:0]
		}
		out = append(out, byte(r))
		if r == '&' {
			out = append(out, '-')
		}
	}
	return string(out[:len(out)-1])
}

// decodeUTF7 converts a mailbox name from modified UTF-7 to UTF-8. It accepts only the canonical encoding
// that encodeUTF7 produces.
func decodeUTF7(text string) (string, bool) {
	var name strings.Builder
	for rest := text; rest != ""; {
		plain, run, found := strings.Cut(rest, "&")
		name.WriteString(plain)
		run, rest, _ = strings.Cut(run, "-")
		if found && run == "" {
			name.WriteByte('&')
		}
		raw, err := utf7Base64.DecodeString(run)
		if err != nil {
			return "", false
		}
		units := make([]uint16, len(raw)/2)
		for i := range units {
			units[i] = binary.BigEndian.Uint16(raw[2*i:])
		}
		name.WriteString(string(utf16.Decode(units)))
	}
	return name.String(), encodeUTF7(name.String()) == text
}

// readMailboxName parses a mailbox name and returns it in UTF-8.
func (p *parser) readMailboxName() string {
	name := p.readAstring()
	ok := utf8.ValidString(name)
	switch {
	case p.enabled.hasAny(utf8Names):
	case strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }):
		name = strings.ReplaceAll(name, "&-", "&") // some clients send UTF-8 without enabling it
	default:
		name, ok = decodeUTF7(name)
	}
	if !ok {
		p.fail(statusNo("CANNOT", "The name must be in modified UTF-7, or in UTF-8 after ENABLE UTF8=ACCEPT."))
	}
	return name
}

// clientEncodedName converts a mailbox name to the client's encoding: UTF-8 if enabled, otherwise modified
// UTF-7.
func (s *session) clientEncodedName(name string) string {
	if s.enabled.hasAny(utf8Names) {
		return name
	}
	return encodeUTF7(name)
}

// formatMailboxName encodes and quotes a mailbox name for a response.
func (s *session) formatMailboxName(name string) string {
	return formatAstring(s.clientEncodedName(name), s.enabled.hasAny(utf8Names))
}
