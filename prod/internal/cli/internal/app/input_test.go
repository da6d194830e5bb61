package app

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"granary/prod/textfile/textfiletest"
)

func newAppWithInput(text string) *App {
	return &App{Invocation: Invocation{In: strings.NewReader(text)}}
}

func writeSecretFile(t *testing.T, content []byte) string {
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestPromptsReadOneLineEach has characters that contain the byte of a line feed in UTF-16.
func TestPromptsReadOneLineEach(t *testing.T) {
	for _, form := range textfiletest.Forms(" pässword 上Ċਅ \n token \nlast") {
		a := newAppWithInput(string(form.Bytes))
		first, firstErr := a.ReadSecret("", "password", false)
		token, tokenErr := a.ReadTrimmedSecret("token")
		last, lastErr := a.ReadNewPassword("", "password")
		if firstErr != nil || first.Text() != " pässword 上Ċਅ " || token != "token" || last != "last" {
			t.Errorf("%s: got %q, %q, %q; errors: %v, %v, %v", form.Name, first, token, last,
				firstErr, tokenErr, lastErr)
		}
		if _, err := a.ReadTrimmedSecret("further"); err == nil {
			t.Errorf("%s: a prompt has succeeded after the end of the input", form.Name)
		}
	}
}

func TestNewPasswordIsTheSameInEveryForm(t *testing.T) {
	const want = `Anna's "old" trees\ $1 #2 été ` + "می\u200cروم"
	for _, text := range []string{want, want + "\n", want + "\n\n \n", want + "\n" + want + "\n"} {
		for _, form := range textfiletest.Forms(text) {
			for _, file := range []string{"", writeSecretFile(t, form.Bytes)} {
				if got, err := newAppWithInput(string(form.Bytes)).ReadNewPassword(file, "password"); got != want {
					t.Errorf("%q, %s, file %q: got %q, %v", text, form.Name, file, got, err)
				}
			}
		}
	}
}

func TestNewPasswordIsRefusedWithCause(t *testing.T) {
	for text, cause := range map[string]string{
		"old trees \n":              "space",
		" old trees":                "space",
		"old\ttrees":                "U+0009",
		"old\u00a0trees":            "U+00A0",
		"old trees\u200b":           "U+200B",
		"\ufeff\ufeffold trees":     "byte order mark",
		"\ufeff\n":                  "empty",
		"o\x00l\x00d\x00":           "UTF-16",
		"\xe9t\xe9":                 "UTF-8",
		"e\u0301te\u0301":           "NFC",
		"'old trees'":               "quotes",
		"“old trees”":               "quotes",
		"nine old\ntrees\n":         "another line",
		"nine old\r\n\r\ntrees\r\n": "another line",
		strings.Repeat("x", 1<<17):  "limit",
	} {
		for _, file := range []string{"", writeSecretFile(t, []byte(text))} {
			_, err := newAppWithInput(text).ReadNewPassword(file, "password")
			if !IsUsageError(err) || !strings.Contains(err.Error(), cause) {
				t.Errorf("%.30q, file %q: got %v, want an error with %q", text, file, err, cause)
			}
		}
	}
}

func TestNewPasswordFromOpenPipe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, out := io.Pipe()
		defer out.Close()
		go io.WriteString(out, "old trees\n")
		if got, err := (&App{Invocation: Invocation{In: in}}).ReadNewPassword("", "password"); got != "old trees" {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

// FuzzReadSecret checks that an existing secret is also tried as version 0.7 read it.
//
//fuzz:others
func FuzzReadSecret(f *testing.F) {
	for _, text := range []string{"old trees \n", "上 old\ntrees\n", "old trees\r\r\n", strings.Repeat("x", 5000)} {
		for _, form := range textfiletest.Forms(text) {
			f.Add(form.Bytes)
		}
	}
	f.Add([]byte("\xe9t\xe9\n"))
	f.Add([]byte("bin\x00ary\nkey"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		raw = raw[:min(len(raw), 2*maxSecretSize)]
		line, _, _ := strings.Cut(string(raw), "\n")
		for file, want := range map[string]string{
			"":                      strings.TrimRight(line[:min(len(line), maxSecretSize)], "\r"),
			writeSecretFile(t, raw): strings.TrimSuffix(line, "\r"),
		} {
			s, err := (&App{Invocation: Invocation{In: bytes.NewReader(raw)}}).ReadSecret(file, "password", true)
			if strings.TrimSpace(want) != "" && !slices.Contains(s.Readings, want) {
				t.Errorf("file %q: got %q, %v; want %q among them", file, s.Readings, err, want)
			}
		}
	})
}
