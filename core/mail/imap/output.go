package imap

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"granary/core/rt"
)

const (
	// bufferSize is the maximum number of bytes in one write to the client.
	bufferSize = 32 << 10
	// writeTimeout is how long one write to the client may take.
	writeTimeout = 2 * time.Minute
)

// responseWriter buffers responses to a client. It borrows a buffer from a pool only between a write and the
// next flush. After an error, all further output is discarded.
type responseWriter struct {
	env    rt.Env
	conn   Conn
	ctx    context.Context
	pool   rt.Pool
	buffer *outputBuffer
	err    error
}

// outputBuffer is a pooled buffer of bufferSize bytes, of which the first n are in use.
type outputBuffer struct {
	bytes [bufferSize]byte
	n     int
}

// writeData appends a string or byte slice to o, flushing whenever the buffer fills.
func writeData[T string | []byte](o *responseWriter, p T) {
	for len(p) > 0 && o.err == nil {
		if o.buffer == nil {
			o.buffer = rt.Reuse[outputBuffer](o.pool)
		}
		n := copy(o.buffer.bytes[o.buffer.n:], p)
		p, o.buffer.n = p[n:], o.buffer.n+n
		if o.buffer.n == bufferSize {
			o.err = o.flush()
		}
	}
}

// Write passes p on and always reports it as fully written; only the error indicates a failure.
func (w *responseWriter) Write(p []byte) (int, error) {
	writeData(w, p)
	return len(p), w.err
}

func (w *responseWriter) writeText(pieces ...string) {
	for _, piece := range pieces {
		writeData(w, piece)
	}
}

func (w *responseWriter) writeNumber(n uint64) {
	var digits [20]byte
	writeData(w, strconv.AppendUint(digits[:0], n, 10))
}

func (w *responseWriter) writeLine(format string, args ...any) {
	fmt.Fprintf(w, format, args...)
	writeData(w, "\r\n")
}

// flush sends the buffered output and returns the first error that the writer encountered.
func (w *responseWriter) flush() error {
	if w.buffer == nil {
		return w.err
	}
	if w.err == nil {
		ctx, cancel := w.env.WithTimeout(w.ctx, writeTimeout)
		w.err = w.conn.Write(ctx, w.buffer.bytes[:w.buffer.n])
		cancel()
	}
	w.buffer.n = 0
	w.pool.Put(w.buffer)
	w.buffer = nil
	return w.err
}

var quoter = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// formatString formats text as an IMAP quoted string, or as a literal if it cannot be quoted. UTF-8 is
// allowed inside quotes only if utf8 is true.
func formatString(text string, utf8 bool) string {
	if strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || (r > '~' && !utf8) }) {
		return "{" + strconv.Itoa(len(text)) + "}\r\n" + text
	}
	return `"` + quoter.Replace(text) + `"`
}

// formatAstring is like formatString but leaves a valid atom unquoted.
func formatAstring(text string, utf8 bool) string {
	special := func(r rune) bool { return r > '~' || !isAtomChar(byte(r)) }
	if text == "" || strings.EqualFold(text, "NIL") || strings.ContainsFunc(text, special) {
		return formatString(text, utf8)
	}
	return text
}
