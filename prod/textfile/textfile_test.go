package textfile

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"granary/prod/textfile/textfiletest"
)

func TestDecode(t *testing.T) {
	for _, c := range []struct {
		name, raw, want string
		err             error
	}{
		{name: "empty"},
		{name: "only a mark", raw: "\xef\xbb\xbf"},
		{name: "only a UTF-16 mark", raw: "\xff\xfe"},
		{name: "one byte", raw: "\xff", want: "\xff"},
		{name: "UTF-16 LE", raw: "\xff\xfe\xe9\x00\r\x00\n\x00", want: "é\n"},
		{name: "UTF-16 BE", raw: "\xfe\xff\xd8\x3c\xdf\x3e", want: "🌾"},
		{name: "Latin-1", raw: "caf\xe9\r\n", want: "caf\xe9\n"},
		{name: "Latin-1 after a mark", raw: "\xef\xbb\xbfcaf\xe9", want: "caf\xe9"},
		{name: "U+FFFD in UTF-8", raw: "a\uFFFD", want: "a\uFFFD"},
		{name: "spaces and a lone CR", raw: " a\rb \n", want: " a\rb \n"},
		{name: "UTF-16 without a mark", raw: "a\x00b\x00", err: ErrNotText},
		{name: "UTF-32", raw: "\xff\xfe\x00\x00a\x00\x00\x00", err: ErrNotText},
		{name: "truncated UTF-16", raw: "\xff\xfea\x00b", err: ErrNotText},
		{name: "lone surrogate", raw: "\xff\xfe\x3c\xd8a\x00", err: ErrNotText},
	} {
		if got, err := Decode([]byte(c.raw)); string(got) != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %q, %v; want %q, %v", c.name, got, err, c.want, c.err)
		}
	}
}

//fuzz:others
func FuzzDecode(f *testing.F) {
	f.Add("a = \"é🌾\"\n\nb\n")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = Decode([]byte(text)) // must not panic
		if !utf8.ValidString(text) || strings.ContainsAny(text, "\x00\r\uFEFF\uFFFD") {
			return
		}
		for _, form := range textfiletest.Forms(text) {
			if got, err := Decode(form.Bytes); string(got) != text || err != nil {
				t.Errorf("%s: got %q, %v; want %q", form.Name, got, err, text)
			}
		}
	})
}

func TestReadRefusesLatin1(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(path, []byte("tea\r\ncaf\xe9\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(path, ListMax); !errors.Is(err, ErrNotText) || !strings.Contains(err.Error(), "keys:2: ") {
		t.Errorf("Read: %v", err)
	}
	if got, err := ReadLenient(path, ListMax); string(got) != "tea\ncaf\xe9\n" || err != nil {
		t.Errorf("ReadLenient: %q, %v", got, err)
	}
}

func TestSyntaxHint(t *testing.T) {
	for line, want := range []bool{false, false, true, false, false} {
		if got := SyntaxHint([]byte("a = 1\nb\u00A0= 2\nc = à"), line); (got != "") != want {
			t.Errorf("line %d: %q", line, got)
		}
	}
}

func TestReadLimit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	if _, err := Read(path, SecretMax); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing file: %v", err)
	}
	raw := bytes.Repeat([]byte("\r\n"), int(SecretMax)/2)
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := Read(path, SecretMax); len(got) != len(raw)/2 || err != nil {
		t.Errorf("Read at the limit: %d bytes, %v", len(got), err)
	}
	if got, err := ReadRaw(path, SecretMax); !bytes.Equal(got, raw) || err != nil {
		t.Errorf("ReadRaw at the limit: %d bytes, %v", len(got), err)
	}
	for _, read := range []func(string, Limit) ([]byte, error){Read, ReadLenient, ReadRaw} {
		if _, err := read(path, SecretMax-1); !errors.Is(err, ErrTooLarge) {
			t.Errorf("one byte over the limit: %v", err)
		}
		const want = "/dev/zero: the file is too large: the limit is 1 MiB"
		if _, err := read("/dev/zero", DocumentMax); err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
