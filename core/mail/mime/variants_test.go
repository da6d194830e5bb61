package mime

import (
	"slices"
	"strings"
	"testing"
)

// A search finds text as a mail client displays it, however the sender encoded it.
func TestSearchFindsDisplayedText(t *testing.T) {
	body := func(kind, text string) string { return "Content-Type: text/" + kind + "\r\n\r\n" + text }
	for _, c := range [][2]string{
		{body("plain; charset=utf-8", "M\xe4rz und Mai ☀"), "März und Mai ☀"},
		{body("plain; charset=cp850", "M\x84rz"), "märz"},
		{body("plain; charset=cp932", "\x93\xfa\x96\x7b"), "日本"},
		{body("plain; charset=hz-gb-2312", "~{VPND~}"), "中文"},
		{body("plain; charset=iso-2022-kr", "invoice"), "invoice"},
		{body("plain; charset=utf-16", "\xfe\xff\x00M\x00\xe4"), "Mä"},
		{body("plain; charset=unicode-1-1-utf-7", "M+AOQ-rz 1 +- 1"), "März 1 + 1"},
		{body("html", "<p>M&auml;rz &amp; Mai"), "März & Mai"},
		{"Subject: \x1b$BF|K\\\x1b(B\r\n\r\n", "日本"},
		{"Subject: one\r\n\ttwo\r\n\r\n", "one two"},
		{"From: bob (home) @ example.org\r\n\r\n", "<bob@example.org>"},
		{"To: \"Bob \\\"B\\\" Doe\" <bob@example.org>\r\n\r\n", `Bob "B" Doe <bob@example.org>`},
		{"Cc: a@xn--bcher-kva.example\r\n\r\n", "a@bücher.example"},
		{"Cc: a@bücher.example\r\n\r\n", "a@xn--bcher-kva.example"},
		{"Content-Disposition: attachment; filename*0*=utf-8''M%C3%A4; filename*1=rz.pdf\r\n\r\n", "März.pdf"},
	} {
		message := []byte(c[0])
		texts := slices.Collect(SearchTexts(message, Parse(message), true))
		if !strings.Contains(FoldForSearch(strings.Join(texts, "\n")), FoldForSearch(c[1])) {
			t.Errorf("%q is not in %q", c[1], texts)
		}
	}
}
