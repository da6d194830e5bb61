package mime

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"mime/quotedprintable"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"granary/core/lib/codec"
	"granary/core/lib/golden"
)

// describe returns all that the package says of a message.
func describe(message []byte) string {
	root := Parse(message)
	var out strings.Builder
	fmt.Fprintf(&out, "ENVELOPE %q\n", AppendEnvelope(nil, message))
	fmt.Fprintf(&out, "BODY, IMAP4rev2 %s\n", root.AppendStructure(nil, StructureOptions{Rev2: true}))
	fmt.Fprintf(&out, "BODYSTRUCTURE %s\n", root.AppendStructure(nil, StructureOptions{Extended: true}))
	fmt.Fprintf(&out, "PREVIEW %q\n", Preview(message, root))
	fmt.Fprintf(&out, "texts %q\n", slices.Collect(SearchTexts(message, root, false)))
	var walk func(path []int)
	walk = func(path []int) {
		for s, name := range []string{"whole", "HEADER", "TEXT", "MIME"} {
			if offset, n, ok := root.SectionRange(path, Specifier(s)); ok {
				fmt.Fprintf(&out, "%v %s: %d bytes, %.40q\n", path, name, n, message[offset:offset+n])
			}
		}
		container := len(path) == 0 || root.FindPart(path).Parts != nil
		for i := 1; container && root.FindPart(append(path, i)) != nil; i++ {
			walk(append(path, i))
		}
	}
	walk(nil)
	return strings.ReplaceAll(out.String(), "\r\n", `\r\n`)
}

func TestSamples(t *testing.T) {
	for _, path := range samples(t) {
		golden.Check(t, strings.TrimSuffix(path, ".eml")+".txt", describe(read(t, path)))
	}
}

// A message with bare LF line endings has the same sections, envelope and preview as with CRLF.
func TestBareLineFeeds(t *testing.T) {
	bare := func(text []byte) []byte { return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")) }
	for _, path := range samples(t) {
		a := read(t, path)
		b := bare(a)
		rootA, rootB := Parse(a), checkMessage(t, b)
		if !slices.EqualFunc(rootA.appendFlattened(nil, 0), rootB.appendFlattened(nil, 0), func(x, y storedPart) bool {
			return bytes.Equal(bare(a[x.Header:x.Body]), b[y.Header:y.Body]) &&
				bytes.Equal(bare(a[x.Body:x.End]), b[y.Body:y.End]) &&
				x.Lines == y.Lines && x.Depth == y.Depth
		}) {
			t.Errorf("%s has other parts", path)
		}
		if !bytes.Equal(AppendEnvelope(nil, a), AppendEnvelope(nil, b)) ||
			Preview(a, rootA) != Preview(b, rootB) {
			t.Errorf("%s has another envelope or preview", path)
		}
	}
}

func TestMissingSections(t *testing.T) {
	root := Parse(read(t, "testdata/nested.eml"))
	for _, path := range [][]int{{0}, {-1}, {4}, {1, 3}, {2, 2}, {2, 1, 1}, {3, 3}} {
		if _, _, ok := root.SectionRange(path, SectionWhole); ok {
			t.Errorf("part %v exists", path)
		}
	}
}

// The serialized form must never change, because stored summaries have to stay readable.
func TestStoredForm(t *testing.T) {
	stored, err := codec.Marshal(Parse([]byte("Content-Type:message/rfc822\n\nTo:a\nX:y\n\nb\n")))
	want := "\x82\xa5\x02\x18\x1d\x03\x18\x29\x04\x04\x05\x02\x07\x58\x1cContent-Type:message/rfc822\n" +
		"\xa6\x01\x18\x1d\x02\x18\x27\x03\x18\x29\x04\x01\x06\x01\x07\x45To:a\n"
	if err != nil || string(stored) != want {
		t.Errorf("got %q, %v", stored, err)
	}
}

func TestMalformedStoredForm(t *testing.T) {
	for name, list := range map[string][]storedPart{
		"no root":             {},
		"two roots":           {{}, {}},
		"a level is missing":  {{Kind: kindMultipart}, {Depth: 2}},
		"a child of a leaf":   {{}, {Depth: 1}},
		"no enclosed message": {{Kind: kindMessage}},
		"a child outside":     {{Kind: kindMultipart, End: 1}, {Depth: 1, End: 2}},
	} {
		stored, _ := codec.Marshal(list)
		if err := codec.Unmarshal(stored, new(Part)); !errors.Is(err, codec.ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The package's guarantees hold for messages that exceed the limits, which are larger than any that fuzzing
// generates.
func TestLimits(t *testing.T) {
	const mixed = "Content-Type: multipart/mixed; boundary=b\n\n"
	long, deep := strings.Repeat("x", 1000), ""
	for i := range 100 {
		deep += fmt.Sprintf("Content-Type: multipart/mixed; boundary=%02d\n\n--%02[1]d\n", i)
	}
	for name, tt := range map[string]struct {
		message string
		parts   int
		last    string // type
	}{
		"many parts": {
			message: mixed + strings.Repeat("--b\n\nx\n", 3000),
			parts:   partsMax,
			last:    `"text" "plain"`,
		},
		"many messages": {
			message: mixed + strings.Repeat("--b\nContent-Type:message/rfc822\n\n\nx\n", 3000),
			parts:   partsMax,
			last:    "octet",
		},
		"deep messages": {
			message: strings.Repeat("Content-Type: message/rfc822\n\n", 100),
			parts:   depthMax + 1,
			last:    "octet",
		},
		"deep parts": {message: deep, parts: depthMax + 1, last: "octet"},
		"long types": {
			message: mixed + strings.Repeat("--b\nContent-Type: a/b; c="+long[:100]+"\n\n"+long+"\n",
				3000),
			parts: partsMax,
			last:  "octet",
		},
		"long fields": {
			message: mixed + strings.Repeat("--b\nContent-ID: "+long+"\nContent-Type: a/b\n\nx\n", 500),
			parts:   501,
			last:    `"a" "b"`,
		},
		"many addresses": {message: "To: g:" + strings.Repeat("a,", 2*addressesMax), parts: 1, last: `"text" "plain"`},
	} {
		t.Run(name, func(t *testing.T) {
			last := checkMessage(t, []byte(tt.message))
			parts := len(last.appendFlattened(nil, 0))
			for len(last.Parts) > 0 {
				last = last.Parts[len(last.Parts)-1]
			}
			got := string(last.AppendStructure(nil, StructureOptions{}))
			if parts != tt.parts || !strings.Contains(got, tt.last) {
				t.Errorf("%d parts, and the last is %s", parts, got)
			}
		})
	}
}

func TestAddresses(t *testing.T) {
	for value, want := range map[string]string{
		`John Q. Public <a@b>`: `[{John Q. Public  a b}]`,
		`a (x) @ b (Name)`:     `[{Name  a b}]`,
		`"a\"b" <c.d@e>,,f@g`:  `[{a"b  c.d e} {  f g}]`,
		`g: a@b`:               `[{  g } {  a b} {   }]`,
		`John Doe, a@b`:        `[{John Doe  MISSING_MAILBOX MISSING_DOMAIN} {  a b}]`,
		`root`:                 `[{  root MISSING_DOMAIN}]`,
		`<a b@c>`:              `[{  a SYNTAX_ERROR}]`,
		`(nobody)`:             `[]`,
	} {
		if got := fmt.Sprint(appendAddresses(nil, []byte(value))); got != want {
			t.Errorf("%s: got %s, want %s", value, got, want)
		}
	}
}

// Each byte of an address can expand to nine bytes in an envelope, and to 16 during parsing.
func TestEnvelopeOfHugeHeader(t *testing.T) {
	from := "From: \"" + strings.Repeat("\x00", 100_000) + "\" <a@b>\n"
	got := AppendEnvelope(nil, []byte(strings.Repeat(from, 10)+"Subject: last\n"))
	if len(got) > 3<<20 || !bytes.HasPrefix(got, []byte(`(NIL "last" (`)) {
		t.Errorf("got %d bytes: %.20q", len(got), got)
	}
}

func TestAppendFields(t *testing.T) {
	const header = "To: a,\r\n b\r\nno colon\r\nTop: c\r\nto : d\r\n\r\nTo: body\r\n"
	for not, want := range map[bool]string{
		false: "To: a,\r\n b\r\nto : d\r\n\r\n",
		true:  "no colon\r\nTop: c\r\n\r\n",
	} {
		if got := AppendMatchingFields(nil, []byte(header), []string{"TO", ""}, not); string(got) != want {
			t.Errorf("not=%v: %q", not, got)
		}
	}
}

func TestFieldText(t *testing.T) {
	for value, want := range map[string]string{
		"a\r\n b": "a b",
		"=?ISO-8859-1?Q?a_=FC?= =?koi8-r?B?8A==?= b": "a üП b",
		"=?utf-8?b?4oI=?=\r\n =?UTF-8?q?=AC?=":       "€",
		"a =?utf-8*de?q?b?= c =?x?q?d?=":             "a b c d",
		"=?iso-2022-jp?b?GyRCRnxLXBsoQg==?=":         "日本",
		"=?utf-8?x?a?= =?utf-8?q?open":               "=?utf-8?x?a?= =?utf-8?q?open",
		"Gr\xfc\xdfe":                                "Grüße",
		"Grüße":                                      "Grüße",
	} {
		if got := (Field{Value: []byte(value)}).DecodedValue(); got != want {
			t.Errorf("%q: got %q, want %q", value, got, want)
		}
	}
}

func TestSearch(t *testing.T) {
	message := read(t, "testdata/nested.eml")
	for needle, want := range map[string][2]bool{ // in BODY, in TEXT
		"SCHÖNE":           {true, true},
		"scho\u0308ne":     {true, true},
		"привет":           {true, true},
		"subject: grüße €": {false, true},
		"forwarded":        {false, true},
		"%PDF":             {},
		"preamble":         {},
	} {
		for i, headers := range []bool{false, true} {
			found := false
			for text := range SearchTexts(message, Parse(message), headers) {
				if found = strings.Contains(FoldForSearch(text), FoldForSearch(needle)); found {
					break
				}
			}
			if found != want[i] {
				t.Errorf("%q with headers=%v: found=%v", needle, headers, found)
			}
		}
	}
}

// The chunks must equal FoldForSearch of the whole text, even if a chunk ends inside a character or between its
// combining marks.
func TestFoldChunks(t *testing.T) {
	for short := range 8 {
		text := strings.Repeat("x", foldChunkSize-short) + "ü\u0301\u0323\ufdfa end"
		pieces := slices.Collect(FoldChunks(text))
		if len(pieces) != 2 || pieces[0]+pieces[1][NeedleMax:] != FoldForSearch(text) {
			t.Errorf("%d bytes before the step: %d other pieces", short, len(pieces))
		}
	}
	if got := slices.Collect(FoldChunks("")); !slices.Equal(got, []string{""}) {
		t.Errorf("the empty text has the pieces %q", got)
	}
}

// FuzzFolded: a text is folded alike, wherever a piece ends.
//
//fuzz:others
func FuzzFolded(f *testing.F) {
	f.Add("ü\u0301\u0323\ufdfa end", uint8(3))
	f.Fuzz(func(t *testing.T, end string, short uint8) {
		text := strings.Repeat("x", foldChunkSize-int(short)) + strings.ToValidUTF8(end, "?")
		whole := ""
		for piece := range FoldChunks(text) {
			whole += piece[min(len(whole), NeedleMax):]
		}
		if whole != FoldForSearch(text) {
			t.Errorf("%q, %d bytes before the step", end, short)
		}
	})
}

func TestSentDate(t *testing.T) {
	for value, want := range map[string]string{
		"Fri, 25 Dec 2026 18:30:00 +0130 (CET)": "2026-12-25T18:30:00+01:30",
		"1 jan 99 0:05 EST":                     "1999-01-01T00:05:00-05:00",
		"Mon,1 February 21 23:59:60 -0330":      "2021-02-01T23:59:59-03:30",
		"1 Feb 121 10.00.01":                    "2021-02-01T10:00:01Z",
		"30 Feb 2021 10:00:00 +0000":            "",
		"1 Feb 2021 24:00:00 +0000":             "",
		"1 Feb 2021":                            "",
		"":                                      "",
	} {
		got, ok := SentDate([]byte("Date: " + value + "\r\n"))
		if ok != (want != "") || (ok && got.Format(time.RFC3339) != want) {
			t.Errorf("%q: got %v, %v", value, got, ok)
		}
	}
}

func binarySection(encoding, body string) (string, error) {
	root := Parse([]byte("Content-Transfer-Encoding: " + encoding + "\r\n\r\n" + body))
	data, err := root.DecodeBinary([]int{1}, []byte(body))
	return string(data), err
}

// Binary decodes the output of the standard library's encoders.
func TestBinary(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		data := rapid.SliceOfN(rapid.Byte(), 0, 300).Draw(t, "data")
		var printable, lines strings.Builder
		w := quotedprintable.NewWriter(&printable)
		w.Binary = true
		w.Write(data)
		w.Close()
		for line := range slices.Chunk(data, 57) {
			lines.WriteString(base64.StdEncoding.EncodeToString(line) + "\r\n")
		}
		bodies := map[string]string{"Quoted-Printable": printable.String(), "base64": lines.String()}
		for encoding, body := range bodies {
			if got, err := binarySection(encoding, body); got != string(data) || err != nil {
				t.Fatalf("%s %q: got %q, %v", encoding, body, got, err)
			}
		}
	})
}

func TestBinaryOfMalformedParts(t *testing.T) {
	for _, tt := range [][3]string{
		{"base64", "YQ==Y g!=\nYw", "abc"},
		{"quoted-printable", "a \r\nb= \r\n=zz=3d=4", "a\r\nb=zz==4"},
	} {
		if got, err := binarySection(tt[0], tt[1]); got != tt[2] || err != nil {
			t.Errorf("%q: got %q, %v", tt, got, err)
		}
	}
	if _, err := binarySection("x-uuencode", "a"); !errors.Is(err, ErrUnknownEncoding) {
		t.Errorf("an unknown encoding: %v", err)
	}
}

func TestPreview(t *testing.T) {
	for message, want := range map[string]string{
		"\n" + strings.Repeat("ü", 9000):       strings.Repeat("ü", 200),
		"\n> only\n> quoted":                   "> only > quoted",
		"Content-Disposition: attachment\n\na": "",
		"Content-Type: image/png\n\na":         "",
		"Content-Type: multipart/alternative; boundary=b\n\n" +
			"--b\nContent-Type: text/html\n\nhtml\n--b\n\nplain\n--b--": "plain",
	} {
		if got := Preview([]byte(message), Parse([]byte(message))); got != want {
			t.Errorf("%.40q: got %q", message, got)
		}
	}
}

// BenchmarkDelivery measures what each delivery costs: a message of 16 KiB with an attachment.
func BenchmarkDelivery(b *testing.B) {
	message := bytes.Replace(read(b, "testdata/nested.eml"), []byte("JVBERi0="),
		bytes.Repeat([]byte(strings.Repeat("QUJD", 19)+"\r\n"), 200), 1)
	b.SetBytes(int64(len(message)))
	for b.Loop() {
		root := Parse(message)
		Preview(message, root)
		codec.Marshal(root)
	}
}

func BenchmarkFetch(b *testing.B) {
	header, root := read(b, "testdata/plain.eml"), Parse(read(b, "testdata/nested.eml"))
	var dst []byte
	for b.Loop() {
		dst = root.AppendStructure(AppendEnvelope(dst[:0], header), StructureOptions{Extended: true})
	}
}
