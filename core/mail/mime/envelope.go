package mime

import (
	"slices"
	"strconv"
	"strings"
)

// envelopeFields are the fields of an envelope, in its order.
var envelopeFields = [...]string{"Date", "Subject", "From", "Sender", "Reply-To", "To", "Cc", "Bcc",
	"In-Reply-To", "Message-ID"}

// Indexes in envelopeFields. Those from fromField to bccField have addresses.
const (
	subjectField = 1
	fromField    = 2
	replyToField = 4
	bccField     = 7
)

// envelopeMax is how many bytes of a header go into an envelope. Each can take some forty in memory.
const envelopeMax = 256 << 10

// AppendEnvelope appends the value of ENVELOPE, with its outer parentheses. Of a repeated field it takes all
// addresses, or the last text. A field that does not fit into 256 KiB with those before it is left out.
func AppendEnvelope(dst, header []byte) []byte {
	var texts [len(envelopeFields)][]byte
	var lists [len(envelopeFields)][]address
	room := envelopeMax
	for f := range Fields(header) {
		i := slices.IndexFunc(envelopeFields[:], f.Is)
		if i < 0 || len(f.Raw) > room {
			continue
		}
		if room -= len(f.Raw); i >= fromField && i <= bccField {
			lists[i] = appendAddresses(lists[i], f.Value)
		} else {
			texts[i] = f.Value
		}
	}
	dst = append(dst, '(')
	for i, text := range texts {
		switch {
		case i == subjectField && text != nil:
			dst = appendString(dst, squeeze(string(text)))
		case i < fromField || i > bccField:
			dst = appendValue(dst, text)
		case i <= replyToField && lists[i] == nil:
			dst = appendAddressList(dst, lists[fromField])
		default:
			dst = appendAddressList(dst, lists[i])
		}
		dst = append(dst, ' ')
	}
	return closeList(dst)
}

func appendAddressList(dst []byte, list []address) []byte {
	if list == nil {
		return append(dst, "NIL"...)
	}
	dst = append(dst, '(')
	for _, a := range list {
		dst = append(dst, '(')
		for _, text := range [...]string{squeeze(a.name), a.route, a.mailbox, a.domain} {
			if text == "" {
				dst = append(dst, "NIL "...)
			} else {
				dst = append(appendString(dst, text), ' ')
			}
		}
		dst = closeList(dst)
	}
	return append(dst, ')')
}

// closeList replaces the space behind the last element of a list by a parenthesis.
func closeList(dst []byte) []byte { return append(dst[:len(dst)-1], ')') }

// squeeze returns the words of a text with one space between them.
func squeeze(text string) string {
	if !strings.ContainsAny(text, "\t\r\n") && !strings.Contains(text, "  ") {
		return strings.Trim(text, " ")
	}
	words := strings.FieldsFunc(text, func(r rune) bool { return r <= ' ' && isSpace(byte(r)) })
	return strings.Join(words, " ")
}

// appendValue appends the value of a field as a string, or NIL for nil.
func appendValue(dst, value []byte) []byte {
	if value == nil {
		return append(dst, "NIL"...)
	}
	return appendString(dst, string(unfold(value)))
}

// appendString appends a quoted string, or a literal if the text needs one or has quotes. Some clients do not
// read escapes.
func appendString(dst []byte, text string) []byte {
	text = strings.ReplaceAll(text, "\x00", "\uFFFD")
	for _, c := range []byte(text) {
		if c > 0x7f || c == '"' || c == '\\' || c == '\r' || c == '\n' {
			dst = strconv.AppendInt(append(dst, '{'), int64(len(text)), 10)
			return append(append(dst, "}\r\n"...), text...)
		}
	}
	return append(append(append(dst, '"'), text...), '"')
}
