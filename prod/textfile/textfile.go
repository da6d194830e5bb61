// Package textfile reads the text files that people write or save, such as settings, policies, key lists, secrets and
// traces. A file gives the same text whether it was saved as UTF-8, with or without a byte order mark, or as UTF-16
// with a mark, and whether its lines end in LF or CRLF. Every read has a size limit.
//
// The package imports no other part of granary, so the commands of the simulator and the experiments use it too.
//
// This package is not public API, and may change at any time.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Limit is the largest size of a file in bytes, before it is decoded.
type Limit int64

// The limits for each kind of file.
const (
	SecretMax   Limit = 64 << 10  // passwords, tokens and keys
	DocumentMax Limit = 1 << 20   // settings, policies and certificates
	ListMax     Limit = 128 << 20 // key lists, saved reports and traces
)

// String formats l in MiB or KiB.
func (l Limit) String() string {
	if l%(1<<20) == 0 {
		return fmt.Sprintf("%d MiB", l>>20)
	}
	return fmt.Sprintf("%g KiB", float64(l)/(1<<10))
}

var (
	// ErrTooLarge means that the input exceeds its limit.
	ErrTooLarge = errors.New("the file is too large")
	// ErrNotText means that the input is binary, or has an encoding that Decode does not take.
	ErrNotText = errors.New("the file is not text in UTF-8, or in UTF-16 with a byte order mark")
)

// Read returns the text of the file at path, as Decode returns it. The file may be a pipe or a device. Text that is
// not valid UTF-8 is refused, because a parser such as encoding/json would silently replace it.
//
// Errors name the file. They wrap ErrTooLarge, ErrNotText or the error of the operating system.
func Read(path string, limit Limit) ([]byte, error) { return readFile(path, limit, ReadFrom) }

// ReadFrom is like Read, but reads r to its end. Errors call the input name, such as "standard input".
func ReadFrom(r io.Reader, name string, limit Limit) ([]byte, error) {
	text, err := readDecoded(r, name, limit)
	if err != nil {
		return nil, err
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) {
			return nil, fmt.Errorf("%s:%d: %w", name, number, ErrNotText)
		}
	}
	return text, nil
}

// ReadList is Read with the limit ListMax.
func ReadList(path string) ([]byte, error) { return Read(path, ListMax) }

// ReadValue returns the content of a file that holds one value, such as a secret, without surrounding white space.
func ReadValue(path string) (string, error) {
	text, err := Read(path, SecretMax)
	return string(bytes.TrimSpace(text)), err
}

// ReadLenient is like Read, but preserves bytes that are not valid UTF-8. It is for PEM files, whose comments may have
// any encoding, and for the passwords of other servers.
func ReadLenient(path string, limit Limit) ([]byte, error) { return readFile(path, limit, readDecoded) }

// ReadRaw is like Read, but returns the bytes unchanged. It is for files that may be binary, and for secrets whose
// exact bytes already protect data.
func ReadRaw(path string, limit Limit) ([]byte, error) { return readFile(path, limit, readLimited) }

func readFile(path string, limit Limit, read func(io.Reader, string, Limit) ([]byte, error)) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return read(f, path, limit)
}

func readDecoded(r io.Reader, name string, limit Limit) ([]byte, error) {
	raw, err := readLimited(r, name, limit)
	if err != nil {
		return nil, err
	}
	text, err := Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

func readLimited(r io.Reader, name string, limit Limit) ([]byte, error) {
	tooLarge := fmt.Errorf("%s: %w: the limit is %v", name, ErrTooLarge, limit)
	if f, ok := r.(fs.File); ok {
		if info, err := f.Stat(); err == nil && Limit(info.Size()) > limit {
			return nil, tooLarge
		}
	}
	raw, err := io.ReadAll(io.LimitReader(r, int64(limit)+1)) // a pipe or a device has no size
	if Limit(len(raw)) > limit {
		return nil, tooLarge
	}
	return raw, err
}

// Decode removes a byte order mark, converts UTF-16 that has one to UTF-8, and replaces CRLF with LF. All other bytes
// are preserved, even if they are not valid UTF-8. It does not modify raw.
//
// Errors: ErrNotText for damaged UTF-16, and for a NUL character, as in UTF-32 or in UTF-16 without a mark.
func Decode(raw []byte) ([]byte, error) {
	text, _, err := transform.Bytes(newDecoder(), raw)
	// The UTF-16 decoder reports damage only by writing U+FFFD.
	replacement := []byte("\uFFFD")
	isDamaged := bytes.Count(text, replacement) > bytes.Count(raw, replacement)
	if err != nil || isDamaged || bytes.IndexByte(text, 0) >= 0 {
		return nil, ErrNotText
	}
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), nil
}

// NewReader decodes a stream that is too large to hold in memory. Its parser must accept CRLF, and limit each line.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, newDecoder()) }

func newDecoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

// SyntaxHint returns a suffix for the message about a syntax error in the given line of text, counted from 1. It is
// empty unless the line has a no-break space, which is invisible, and common in text copied from web pages.
func SyntaxHint(text []byte, line int) string {
	for content := range bytes.Lines(text) {
		line--
		if line == 0 && bytes.ContainsRune(content, '\u00A0') {
			return "; the line has a no-break space (U+00A0): replace it with an ordinary space"
		}
	}
	return ""
}
