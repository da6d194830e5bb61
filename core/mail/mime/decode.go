package mime

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// ErrUnknownEncoding means that a part has an unknown Content-Transfer-Encoding. It corresponds to the IMAP
// response code UNKNOWN-CTE.
var ErrUnknownEncoding = errors.New("unknown transfer encoding")

// DecodeBinary returns the value of the FETCH item BINARY[path], which is the section with its transfer
// encoding removed. p must be the message's root, and section must hold the bytes of p.SectionRange(path,
// SectionWhole). The result may alias section.
//
// Errors: ErrUnknownEncoding.
func (p *Part) DecodeBinary(path []int, section []byte) ([]byte, error) {
	p = p.FindPart(path)
	if p == nil || len(path) == 0 || p.kind == kindMultipart {
		return section, nil
	}
	return p.decodeBody(section)
}

// decodeBody removes the transfer encoding from the part's body. On error it returns the body unchanged.
func (p *Part) decodeBody(body []byte) ([]byte, error) {
	switch encoding := strings.ToLower(p.transferEncoding()); encoding {
	case "7bit", "8bit", "binary":
		return body, nil
	case "base64":
		return decodeBase64(body), nil
	case "quoted-printable":
		return decodeQuotedPrintable(body), nil
	default:
		return body, fmt.Errorf("%w %.40q", ErrUnknownEncoding, encoding)
	}
}

// decodeBase64 decodes leniently: it ignores characters outside the alphabet (RFC 2045 §6.8), does not
// require padding, and continues after padding.
func decodeBase64(text []byte) []byte {
	out := make([]byte, 0, len(text)/4*3+2)
	for run := range bytes.SplitSeq(text, []byte("=")) {
		decoded, err := base64.RawStdEncoding.AppendDecode(out, run)
		if err != nil {
			// The only remaining error is a single trailing character, which encodes no byte.
			decoded, _ = base64.RawStdEncoding.AppendDecode(out, bytes.Map(keepBase64Rune, run))
		}
		out = decoded
	}
	return out
}

func keepBase64Rune(r rune) rune {
	if ('A' <= r && r <= 'Z') || ('a' <= r && r <= 'z') || ('0' <= r && r <= '9') || r == '+' || r == '/' {
		return r
	}
	return -1
}

// decodeQuotedPrintable decodes quoted-printable text, leaving malformed escapes unchanged (RFC 2045 §6.7).
func decodeQuotedPrintable(text []byte) []byte {
	out := make([]byte, 0, len(text))
	for line := range bytes.Lines(text) {
		content := trimLineEnd(line)
		end := line[len(content):]
		content, soft := bytes.CutSuffix(bytes.TrimRight(content, " \t"), []byte("="))
		out = appendUnescaped(out, content)
		if !soft {
			out = append(out, end...)
		}
	}
	return out
}

// appendUnescaped appends text to dst, replacing each =XX escape with the byte that it encodes.
func appendUnescaped(dst, text []byte) []byte {
	for {
		i := bytes.IndexByte(text, '=')
		if i < 0 || i+3 > len(text) {
			return append(dst, text...)
		}
		var c [1]byte
		if _, err := hex.Decode(c[:], text[i+1:i+3]); err != nil {
			dst, text = append(dst, text[:i+1]...), text[i+1:]
		} else {
			dst, text = append(append(dst, text[:i]...), c[0]), text[i+3:]
		}
	}
}

// decodeEncodedWords converts a header value to UTF-8, decoding its encoded words (RFC 2047). Some mailers split a
// character across words, so adjacent words in the same charset are converted together.
func decodeEncodedWords(value []byte) string {
	var out strings.Builder
	var pending []byte // decoded bytes of the preceding words, not yet converted
	charset, plain := "", 0
	for i := 0; ; {
		n := bytes.Index(value[i:], []byte("=?"))
		if n < 0 {
			return out.String() + toUTF8(pending, charset) + toUTF8(value[plain:], "")
		}

		i += n
		w, ok := parseEncodedWord(value[i:])
		if !ok {
			i += 2
			continue
		}

		between := value[plain:i]
		if plain > 0 && len(bytes.Trim(between, " \t")) == 0 {
			between = nil
		}
		if len(between) > 0 || w.charset != charset {
			out.WriteString(toUTF8(pending, charset) + toUTF8(between, ""))
			pending = nil
		}
		i += w.size
		pending = append(pending, w.text...)
		charset = w.charset
		plain = i
	}
}

// encodedWord is a parsed RFC 2047 encoded word, =?charset?encoding?text?=.
type encodedWord struct {
	charset string
	text    []byte // transfer-decoded, but still in charset
	size    int    // length in the header, in bytes
}

// parseEncodedWord parses the encoded word at the start of value.
func parseEncodedWord(value []byte) (encodedWord, bool) {
	f := bytes.SplitN(value, []byte("?"), 5)
	if len(f) < 5 || !bytes.HasPrefix(f[4], []byte("=")) {
		return encodedWord{}, false
	}
	charset, _, _ := strings.Cut(strings.ToLower(string(f[1])), "*") // strip an optional language tag
	w := encodedWord{charset: charset, size: len(value) - len(f[4]) + 1}
	switch string(f[2]) {
	case "B", "b":
		w.text = decodeBase64(f[3])
	case "Q", "q":
		w.text = appendUnescaped(nil, bytes.ReplaceAll(f[3], []byte("_"), []byte(" ")))
	default:
		return w, false
	}
	return w, true
}
