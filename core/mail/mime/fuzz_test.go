package mime

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"granary/core/lib/codec"
)

// Anybody can send mail. Whatever it is, its parts nest and can be stored, and its descriptions are valid
// IMAP.
//
//fuzz:strangers
func FuzzMessage(f *testing.F) {
	for _, path := range samples(f) {
		f.Add(read(f, path))
	}
	f.Fuzz(func(t *testing.T, message []byte) { checkMessage(t, message) })
}

// A stored part that can be read is safe to describe.
//
//fuzz:others
func FuzzStoredPart(f *testing.F) {
	for _, path := range samples(f) {
		stored, _ := codec.Marshal(Parse(read(f, path)))
		f.Add(stored)
	}
	f.Fuzz(func(t *testing.T, stored []byte) {
		var root Part
		if codec.Unmarshal(stored, &root) != nil {
			return
		}
		root.AppendStructure(nil, StructureOptions{Extended: true, Rev2: true})
		if offset, n, _ := root.SectionRange([]int{1, 1}, SectionText); offset < 0 || n < 0 || n > root.End-offset {
			t.Fatalf("%d bytes at %d, of %d", n, offset, root.End)
		}
	})
}

func samples(t testing.TB) []string {
	paths, err := filepath.Glob("testdata/*.eml")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no messages in testdata: %v", err)
	}
	return paths
}

func read(t testing.TB, path string) []byte {
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// checkMessage checks the contract of the package for a message, and returns its structure.
func checkMessage(t *testing.T, message []byte) *Part {
	root, size := Parse(message), int64(len(message))
	if !root.isWellNested(0, size) || root.Header != 0 || root.End != size ||
		root.Body != int64(HeaderSize(message)) {
		t.Fatalf("the parts do not nest in %d bytes: %+v", size, root.appendFlattened(nil, 0))
	}
	stored, err := codec.Marshal(root)
	if err != nil || len(stored) > 256<<10 {
		t.Fatalf("stored in %d bytes: %v", len(stored), err)
	}
	var loaded Part
	if err := codec.Unmarshal(stored, &loaded); err != nil || !reflect.DeepEqual(&loaded, root) {
		t.Fatalf("stored %+v, loaded %+v: %v", root.appendFlattened(nil, 0), loaded.appendFlattened(nil, 0), err)
	}
	for _, f := range []StructureOptions{{}, {Extended: true}, {Extended: true, Rev2: true}} {
		g := grammar{t: t, rest: string(root.AppendStructure(nil, f)), format: f}
		g.body(func(path []int, size int64) {
			offset, n, ok := root.SectionRange(path, SectionWhole)
			if n != size || (!ok && size > 0) {
				t.Fatalf("part %v has %d bytes, and the structure says %d", path, n, size)
			}
			if data, _ := root.DecodeBinary(path, message[offset:offset+n]); int64(len(data)) > n {
				t.Fatalf("part %v grew from %d to %d bytes when it was decoded", path, n, len(data))
			}
		}, nil, true)
		g.end()
	}
	checkHeader(t, message[:root.Body])
	checkHeaderKeys(t, message)
	for text := range SearchTexts(message, root, true) {
		if !utf8.ValidString(FoldForSearch(text)) || !utf8.ValidString(text) {
			t.Fatalf("text %q", text)
		}
	}
	preview := Preview(message, root)
	if !utf8.ValidString(preview) || utf8.RuneCountInString(preview) > 200 ||
		strings.ContainsAny(preview, "\x00\r\n") {
		t.Fatalf("preview %q", preview)
	}
	return root
}

func checkHeader(t *testing.T, header []byte) {
	g := grammar{t: t, rest: string(AppendEnvelope(nil, header))}
	g.envelope()
	g.end()
	if all := AppendMatchingFields(nil, header, nil, true); !bytes.Equal(all, header) {
		t.Fatalf("all fields of %q are %q", header, all)
	}
	if date, ok := SentDate(header); ok && (date.Year() < 1000 || date.Year() > 9999) {
		t.Fatalf("sent at %v", date)
	}
}

// grammar reads answers strictly by RFC 9051 §9.
type grammar struct {
	t      *testing.T
	rest   string
	format StructureOptions
}

func (g *grammar) accept(text string) (ok bool) {
	g.rest, ok = strings.CutPrefix(g.rest, text)
	return ok
}

func (g *grammar) need(ok bool, what string) {
	if !ok {
		g.t.Fatalf("want %q at %q", what, g.rest)
	}
}

func (g *grammar) expect(text string) *grammar { g.need(g.accept(text), text); return g }

func (g *grammar) end() { g.need(g.rest == "", "the end") }

func (g *grammar) number() int64 {
	rest := strings.TrimLeft(g.rest, "0123456789")
	n, err := strconv.ParseInt(g.rest[:len(g.rest)-len(rest)], 10, 64)
	g.need(err == nil, "a number")
	g.rest = rest
	return n
}

func (g *grammar) text() (text string) {
	if g.accept(`"`) {
		var closed bool
		text, g.rest, closed = strings.Cut(g.rest, `"`)
		g.need(closed && !strings.ContainsAny(text, "\x00\r\n\\") &&
			!strings.ContainsFunc(text, func(r rune) bool { return r > 0x7f }), "a quoted string")
		return text
	}
	n := g.expect("{").number()
	g.expect("}\r\n").need(n <= int64(len(g.rest)) && !strings.Contains(g.rest[:n], "\x00"), "a literal")
	text, g.rest = g.rest[:n], g.rest[n:]
	return text
}

// textOrNil reads an nstring, and reports whether it is a string.
func (g *grammar) textOrNil() bool {
	if g.accept("NIL") {
		return false
	}
	g.text()
	return true
}

// list reads NIL, or one or more elements in parentheses.
func (g *grammar) list(separator string, element func()) {
	if g.accept("NIL") {
		return
	}
	g.expect("(")
	for element(); !g.accept(")"); element() {
		g.expect(separator)
	}
}

func (g *grammar) params() { g.list(" ", func() { g.text(); g.expect(" ").text() }) }

func (g *grammar) envelope() {
	g.expect("(").textOrNil()
	g.expect(" ").textOrNil()
	for range 6 {
		inGroup := false
		g.expect(" ").list("", func() {
			g.expect("(").textOrNil()
			g.expect(" ").textOrNil()
			if mailbox := g.expect(" ").textOrNil(); !g.expect(" ").textOrNil() {
				g.need(mailbox != inGroup, "groups that begin and end")
				inGroup = mailbox
			}
			g.expect(")")
		})
		g.need(!inGroup, "the end of a group")
	}
	g.expect(" ").textOrNil()
	g.expect(" ").textOrNil()
	g.expect(")")
}

// body reads a structure, and numbers its parts as a client does. Top says that it is that of a message.
func (g *grammar) body(part func(path []int, size int64), path []int, top bool) {
	if g.expect("("); strings.HasPrefix(g.rest, "(") {
		for i := 1; !g.accept(" "); i++ {
			g.body(part, append(path, i), false)
		}
		if g.text(); g.format.Extended {
			g.expect(" ").params()
		}
	} else if top {
		g.single(part, append(path, 1))
	} else {
		g.single(part, path)
	}
	if g.format.Extended {
		g.expect(" ").list("never", func() { g.text(); g.expect(" ").params() })
		g.expect(" ").list(" ", func() { g.text() })
		g.expect(" ").textOrNil()
	}
	g.expect(")")
}

func (g *grammar) single(part func(path []int, size int64), path []int) {
	m := mediaType{main: g.text(), sub: g.expect(" ").text()}
	g.expect(" ").params()
	g.expect(" ").textOrNil()
	g.expect(" ").textOrNil()
	g.expect(" ").text()
	part(path, g.expect(" ").number())
	if m.matchesType("message", "rfc822") || (g.format.Rev2 && m.matchesType("message", "global")) {
		g.expect(" ").envelope()
		g.expect(" ").body(part, path, true)
		g.expect(" ").number()
	} else if m.matchesType("text", "") {
		g.expect(" ").number()
	}
	if g.format.Extended {
		g.expect(" ").textOrNil()
	}
}
