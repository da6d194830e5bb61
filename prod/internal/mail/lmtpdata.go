package mail

import (
	"bufio"
	"bytes"
	"io"
	"net"

	"github.com/emersion/go-smtp"
)

func newLMTPConn(c net.Conn) net.Conn { return &lmtpConn{Conn: c, in: bufio.NewReader(c)} }

// lmtpConn lets the session read the content of a DATA command itself, because LMTP must preserve lines with
// stray CRs, which go-smtp does not support. It passes go-smtp one line at a time, so that go-smtp never
// buffers the input that follows a command.
type lmtpConn struct {
	net.Conn
	in      *bufio.Reader
	pending []byte // returned by Read before any further input
	err     error  // the failure that interrupted a message, whose rest must not be read as commands
}

// Read implements net.Conn. It returns at most one line.
func (c *lmtpConn) Read(p []byte) (int, error) {
	if len(c.pending) == 0 && c.err == nil {
		var err error
		c.pending, err = c.in.ReadSlice('\n')
		if len(c.pending) == 0 {
			return 0, err
		}
	}
	n := copy(p, c.pending)
	c.pending = c.pending[n:]
	return n, c.err
}

// NetConn returns the underlying connection, for inbound.SetIdle.
func (c *lmtpConn) NetConn() net.Conn { return c.Conn }

// finishData discards the unread rest of a message, and then presents an empty message to go-smtp.
func (c *lmtpConn) finishData(r *dataReader) {
	for r.err == nil {
		r.readLine()
	}
	if r.err == io.EOF {
		c.pending = []byte(endOfData)
	} else {
		c.err = r.err
	}
}

const endOfData = ".\r\n"

// dataReader reads the content of a DATA command and removes its dot-stuffing (RFC 5321 §4.5.2). Every CRLF
// ends a line, and nothing else does.
type dataReader struct {
	in        *bufio.Reader
	remaining int64  // bytes until the message is too large
	line      []byte // the unread part of the current line; aliases the buffer of in
	midLine   bool   // the input so far does not end with CRLF
	afterCR   bool   // the input so far ends with CR
	err       error  // io.EOF after the end of the message
}

// Read implements io.Reader. Errors: smtp.ErrDataTooLarge, and those of the connection.
func (r *dataReader) Read(p []byte) (int, error) {
	for len(r.line) == 0 && r.err == nil {
		r.readLine()
	}
	if r.remaining < 0 {
		return 0, smtp.ErrDataTooLarge
	}
	n := copy(p, r.line)
	r.line = r.line[n:]
	return n, r.err
}

// readLine reads up to the next LF, or until the buffer is full.
func (r *dataReader) readLine() {
	line, err := r.in.ReadSlice('\n')
	switch r.line = nil; {
	case err == io.EOF:
		r.err = io.ErrUnexpectedEOF
	case err != nil && err != bufio.ErrBufferFull:
		r.err = err
	case !r.midLine && string(line) == endOfData:
		r.err = io.EOF
	default:
		r.line = line
		if !r.midLine {
			r.line = bytes.TrimPrefix(line, []byte("."))
		}
		r.midLine = !bytes.HasSuffix(line, []byte("\r\n")) && !(r.afterCR && string(line) == "\n")
		r.afterCR = line[len(line)-1] == '\r'
		r.remaining -= int64(len(r.line))
	}
}
