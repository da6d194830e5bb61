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
	// bufferSize is how many bytes are sent at a time.
	bufferSize = 32 << 10
	// writeTimeout is how long a client may take to accept them.
	writeTimeout = 2 * time.Minute
)

// output buffers responses. Between bursts it holds no buffer. After an error it drops all that follows.
type output struct {
	env    rt.Env
	conn   Conn
	ctx    context.Context
	pool   rt.Pool
	buffer *buffer
	err    error
}

// buffer has room for bufferSize bytes.
type buffer struct {
	bytes [bufferSize]byte
	n     int
}

// put appends text or bytes to an output.
func put[T string | []byte](o *output, p T) {
	for len(p) > 0 && o.err == nil {
		if o.buffer == nil {
			o.buffer = rt.Reuse[buffer](o.pool)
		}
		n := copy(o.buffer.bytes[o.buffer.n:], p)
		if p, o.buffer.n = p[n:], o.buffer.n+n; o.buffer.n == bufferSize {
			o.err = o.flush()
		}
	}
}

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	put(o, p)
	return len(p), o.err
}

func (o *output) text(pieces ...string) {
	for _, piece := range pieces {
		put(o, piece)
	}
}

func (o *output) number(n uint64) {
	var digits [20]byte
	put(o, strconv.AppendUint(digits[:0], n, 10))
}

func (o *output) line(format string, args ...any) {
	fmt.Fprintf(o, format, args...)
	put(o, "\r\n")
}

// flush sends what is in the buffer. It returns the first error of the output.
func (o *output) flush() error {
	if o.buffer == nil {
		return o.err
	}
	if o.err == nil {
		ctx, cancel := o.env.WithTimeout(o.ctx, writeTimeout)
		o.err = o.conn.Write(ctx, o.buffer.bytes[:o.buffer.n])
		cancel()
	}
	o.buffer.n = 0
	o.pool.Put(o.buffer)
	o.buffer = nil
	return o.err
}

var quoter = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// quoted returns a text as an IMAP string. Only a client that has enabled utf8 gets UTF-8 within quotes.
func quoted(text string, utf8 bool) string {
	if strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' && !utf8 }) {
		return "{" + strconv.Itoa(len(text)) + "}\r\n" + text
	}
	return `"` + quoter.Replace(text) + `"`
}

// astring is quoted, but leaves an atom as it is.
func astring(text string, utf8 bool) string {
	special := func(r rune) bool { return r > '~' || !isAtom(byte(r)) }
	if text == "" || strings.EqualFold(text, "NIL") || strings.ContainsFunc(text, special) {
		return quoted(text, utf8)
	}
	return text
}
