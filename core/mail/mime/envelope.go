package mime

import (
	"slices"
	"strconv"
	"strings"
)

// envelopeFields lists the header fields of an IMAP ENVELOPE, in order.
var envelopeFields = [...]string{"Date", "Subject", "From", "Sender", "Reply-To", "To", "Cc", "Bcc",
	"In-Reply-To", "Message-ID"}

// Indexes into envelopeFields. The fields from fromField to bccField are address lists.
const (
	subjectField = 1
	fromField    = 2
	replyToField = 4
	bccField     = 7
)

// envelopeMax is the maximum number of header bytes used for an envelope. Each can expand to about forty
// bytes in memory.
const envelopeMax = 256 << 10

// AppendEnvelope appends the IMAP ENVELOPE of a header, including the outer parentheses. Repeated address
// fields are concatenated, and for other fields the last occurrence wins. A field that would bring the total
// input above 256 KiB is omitted.
func AppendEnvelope(dst, header []byte) []byte {
	var texts [len(envelopeFields)][]byte
	var lists [len(envelopeFields)][]envelopeAddress
	budget := envelopeMax
	for f := range Fields(header) {
		i := slices.IndexFunc(envelopeFields[:], f.HasName)
		if i < 0 || len(f.Raw) > budget {
			continue
		}
		budget -= len(f.Raw)
		if i >= fromField && i <= bccField {
			lists[i] = appendAddresses(lists[i], f.Value)
		} else {
			texts[i] = f.Value
		}
	}

	dst = append(dst, '(')
	for i, text := range texts {
		switch {
		case i == subjectField && text != nil:
			dst = appendIMAPString(dst, collapseSpaces(string(text)))
		case i < fromField || i > bccField:
			dst = appendHeaderValue(dst, text)
		case i <= replyToField && lists[i] == nil:
			dst = appendAddressList(dst, lists[fromField])
		default:
			dst = appendAddressList(dst, lists[i])
		}
		dst = append(dst, ' ')
	}
	return closeParenList(dst)
}

func appendAddressList(dst []byte, list []envelopeAddress) []byte {
	if list == nil {
		return append(dst, "NIL"...)
	}
	dst = append(dst, '(')
	for _, a := range list {
		dst = append(dst, '(')
		for _, text := range [...]string{collapseSpaces(a.name), a.route, a.mailbox, a.domain} {
			if text == "" {
				dst = append(dst, "NIL "...)
			} else {
				dst = append(appendIMAPString(dst, text), ' ')
			}
		}
		dst = closeParenList(dst)
	}
	return append(dst, ')')
}

// closeParenList replaces the space after the last element of a list with a closing parenthesis.
func closeParenList(dst []byte) []byte { return append(dst[:len(dst)-1], ')') }

// collapseSpaces trims text and replaces each run of white space with a single space.
func collapseSpaces(text string) string {
	if !strings.ContainsAny(text, "\t\r\n") && !strings.Contains(text, "  ") {
		return strings.Trim(text, " ")
	}
	words := strings.FieldsFunc(text, func(r rune) bool { return r <= ' ' && isSpace(byte(r)) })
	return strings.Join(words, " ")
}

// appendHeaderValue appends an unfolded header value as an IMAP string, or NIL if value is nil.
func appendHeaderValue(dst, value []byte) []byte {
	if value == nil {
		return append(dst, "NIL"...)
	}
	return appendIMAPString(dst, string(unfoldValue(value)))
}

// appendIMAPString appends text as an IMAP quoted string. It uses a literal if quoting is impossible or would
// need escapes, which some clients cannot parse.
func appendIMAPString(dst []byte, text string) []byte {
	text = strings.ReplaceAll(text, "\x00", "\uFFFD")
	for _, c := range []byte(text) {
		if c > 0x7f || c == '"' || c == '\\' || c == '\r' || c == '\n' {
			dst = strconv.AppendInt(append(dst, '{'), int64(len(text)), 10)
			return append(append(dst, "}\r\n"...), text...)
		}
	}
	return append(append(append(dst, '"'), text...), '"')
}
