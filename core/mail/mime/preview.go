package mime

import (
	"bytes"
	"html"
	"slices"
	"strings"
	"unicode"
)

const (
	previewMax = 200       // characters (RFC 8970 §3.3)
	plainMax   = 8 << 10   // bytes of plain text that a preview is looked for in
	htmlMax    = 128 << 10 // the same for HTML, which often begins with long styles
)

// Preview returns the beginning of the text of a message (RFC 8970): up to 200 characters of UTF-8 on one
// line. It leaves out markup, and quoted lines unless there are no others. Root must be the result of Parse
// for the message.
func Preview(message []byte, root *Part) string {
	p := root.firstText()
	if p == nil {
		return ""
	}
	body := message[p.Body:p.End]
	if p.media().is("text", "html") {
		return firstWords(stripTags(p.text(firstLines(body, htmlMax))), false)
	}
	text := p.text(firstLines(body, plainMax))
	if own := firstWords(text, true); own != "" {
		return own
	}
	return firstWords(text, false)
}

// firstLines returns up to n bytes of a body. It cuts between lines if it can, where no character is split.
func firstLines(body []byte, n int) []byte {
	if len(body) <= n {
		return body
	}
	if i := bytes.LastIndexByte(body[:n], '\n'); i > n/2 {
		return body[:i+1]
	}
	return body[:n]
}

// firstText returns the first part that is text and no attachment, or nil. Of alternatives it prefers plain
// text.
func (p *Part) firstText() *Part {
	m := p.media()
	disposition, _ := p.disposition()
	if p.kind == leaf && m.is("text", "") && !equalFold(disposition, "attachment") {
		return p
	}
	var first *Part
	for _, child := range p.Parts {
		text := child.firstText()
		if text == nil || text.Body == text.End {
			continue
		}
		if !m.is("multipart", "alternative") || text.media().is("text", "plain") {
			return text
		}
		if first == nil {
			first = text
		}
	}
	return first
}

// firstWords returns the first previewMax characters that can be seen, with one space between words.
func firstWords(text string, skipQuoted bool) string {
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
			case !space && !unicode.IsControl(r) && !strings.ContainsRune(padding, r):
				out = append(out, r)
			}
		}
	}
	return strings.TrimSuffix(string(out), " ")
}

// padding are the invisible characters that newsletters fill their first lines with.
const padding = "\u00ad\u034f\u200b\u200c\ufeff"

// Elements of HTML whose content is no part of a preview, and those that do not separate words.
var (
	hiddenElements = []string{"style", "script", "title", "blockquote"}
	inlineElements = []string{"a", "b", "i", "u", "em", "strong", "span", "font", "sub", "sup", "code"}
)

// stripTags returns the text of an HTML document.
func stripTags(document string) string {
	var out strings.Builder
	hidden, depth := "", 0 // the element that hides the text, and how many of them are open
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
			if document = rest; found && depth == 0 {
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

// tagName returns the name, in lower case, of the tag whose < stood before a text. It is empty if that is no
// tag.
func tagName(text string) (name string, closing bool) {
	text, closing = strings.CutPrefix(text, "/")
	n := 0
	for n < len(text) && ('a' <= text[n]|0x20 && text[n]|0x20 <= 'z' || text[n] == '!' || text[n] == '?') {
		n++
	}
	return strings.ToLower(text[:n]), closing
}
