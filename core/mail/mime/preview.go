package mime

import (
	"bytes"
	"html"
	"slices"
	"strings"
	"unicode"
)

const (
	previewMax   = 200       // characters (RFC 8970 §3.3)
	plainScanMax = 8 << 10   // bytes of plain text scanned for a preview
	htmlScanMax  = 128 << 10 // bytes of HTML scanned, which often starts with long styles
)

// Preview returns the start of a message's text (RFC 8970) as a single line of up to 200 UTF-8 characters. It
// omits markup, and omits quoted lines unless the text has no other lines. root must be the result of
// Parse(message).
func Preview(message []byte, root *Part) string {
	p := root.firstTextPart()
	if p == nil {
		return ""
	}
	body := message[p.Body:p.End]
	if p.contentType().matchesType("text", "html") {
		return previewText(stripTags(p.bodyText(truncateAtLineBreak(body, htmlScanMax))), false)
	}
	text := p.bodyText(truncateAtLineBreak(body, plainScanMax))
	if own := previewText(text, true); own != "" {
		return own
	}
	return previewText(text, false)
}

// truncateAtLineBreak returns at most n bytes of body. Where possible it cuts at a line break, so that no character is
// split.
func truncateAtLineBreak(body []byte, n int) []byte {
	if len(body) <= n {
		return body
	}
	if i := bytes.LastIndexByte(body[:n], '\n'); i > n/2 {
		return body[:i+1]
	}
	return body[:n]
}

// firstTextPart returns the first text part that is not an attachment, or nil. Within multipart/alternative
// it prefers text/plain.
func (p *Part) firstTextPart() *Part {
	m := p.contentType()
	disposition, _ := p.contentDisposition()
	if p.kind == kindLeaf && m.matchesType("text", "") && !equalFold(disposition, "attachment") {
		return p
	}

	var first *Part
	for _, child := range p.Parts {
		text := child.firstTextPart()
		if text == nil || text.Body == text.End {
			continue
		}
		if !m.matchesType("multipart", "alternative") || text.contentType().matchesType("text", "plain") {
			return text
		}
		if first == nil {
			first = text
		}
	}
	return first
}

// previewText returns the first previewMax visible characters of text, with white space collapsed to single
// spaces.
func previewText(text string, skipQuoted bool) string {
	out := make([]rune, 0, previewMax)
	for line := range strings.Lines(text) {
		if skipQuoted && line[0] == '>' {
			continue
		}
		for _, r := range line {
			space := unicode.IsSpace(r)
			switch {
			case len(out) == previewMax:
				return strings.TrimSuffix(string(out), " ")
			case space && len(out) > 0 && out[len(out)-1] != ' ':
				out = append(out, ' ')
			case !space && !unicode.IsControl(r) && !strings.ContainsRune(invisibleChars, r):
				out = append(out, r)
			}
		}
	}
	return strings.TrimSuffix(string(out), " ")
}

// invisibleChars holds the invisible characters that newsletters use to pad their first lines.
const invisibleChars = "\u00ad\u034f\u200b\u200c\ufeff"

// hiddenElements are the HTML elements whose content is excluded from a preview. inlineElements are the
// elements that do not separate words.
var (
	hiddenElements = []string{"style", "script", "title", "blockquote"}
	inlineElements = []string{"a", "b", "i", "u", "em", "strong", "span", "font", "sub", "sup", "code"}
)

// stripTags returns the text content of an HTML document.
func stripTags(document string) string {
	var out strings.Builder
	hidden, depth := "", 0 // the open hidden element and its nesting depth
	for document != "" {
		text, rest, found := strings.Cut(document, "<")
		if depth == 0 {
			out.WriteString(html.UnescapeString(text))
		}
		if comment, ok := strings.CutPrefix(rest, "!--"); ok {
			_, document, _ = strings.Cut(comment, "-->")
			continue
		}

		name, closing := tagName(rest)
		if name == "" {
			document = rest
			if found && depth == 0 {
				out.WriteByte('<')
			}
			continue
		}

		_, document, _ = strings.Cut(rest, ">")
		switch {
		case depth > 0 && name == hidden && closing:
			depth--
		case depth > 0 && name == hidden, depth == 0 && !closing && slices.Contains(hiddenElements, name):
			hidden, depth = name, depth+1
		case depth == 0 && !slices.Contains(inlineElements, name):
			out.WriteByte(' ')
		}
	}
	return out.String()
}

// tagName returns the lower-case name of a tag, given the text after its "<". The name is empty if the text
// does not start a tag.
func tagName(text string) (name string, closing bool) {
	text, closing = strings.CutPrefix(text, "/")
	n := 0
	for n < len(text) && (('a' <= text[n]|0x20 && text[n]|0x20 <= 'z') || text[n] == '!' || text[n] == '?') {
		n++
	}
	return strings.ToLower(text[:n]), closing
}
