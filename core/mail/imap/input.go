package imap

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// Size limits for a command including its literals, in bytes. Message literals have a separate, additional
// limit.
const (
	preAuthCommandMax = 8 << 10 // before login
	commandMax        = 1 << 20
	// unreservedMax is the memory that a session may use without reserving it from the server's budget.
	unreservedMax = 64 << 10
	// literalOverhead is the fixed cost that each literal adds to a command's size.
	literalOverhead = 64
)

// Timeouts for client input.
const (
	loginTimeout   = 3 * time.Minute  // from the greeting until a successful login
	commandTimeout = 31 * time.Minute // RFC 9051 §5.4 requires at least 30 minutes
	// A command with literals must arrive within literalTimeout, plus one second for every literalRate bytes.
	literalTimeout = 2 * time.Minute
	literalRate    = 16 << 10
)

// deadlineReader adapts a Conn to an io.Reader whose reads fail after a deadline.
type deadlineReader struct {
	env      rt.Env
	conn     Conn
	ctx      context.Context
	deadline time.Duration // relative to Env.Now
}

// Read reads from the connection until the deadline. After the deadline, it fails with a BYE status that
// reports the timeout to the client.
func (r *deadlineReader) Read(p []byte) (int, error) {
	ctx, cancel := r.env.WithTimeout(r.ctx, r.deadline-r.env.Now())
	defer cancel()
	n, err := r.conn.Read(ctx, p)
	if err != nil && r.env.Now() >= r.deadline {
		err = statusBye("", "Timed out waiting for the client.")
	}
	return n, err
}

// rawCommand is an unparsed command as received from the client.
type rawCommand struct {
	// text holds the command's lines, joined by LF. Every line except the last ends with a literal's size.
	text     []byte
	literals [][]byte
	// rejection is non-nil if a literal was rejected, in which case only the first line is meaningful.
	rejection *statusResponse
}

// admitLiteralFunc decides whether to accept a literal of n bytes that brings the request's literals to total bytes.
// wait is true for a synchronizing literal, where the client awaits a continuation request. A NO status
// rejects the literal, and any other error closes the connection.
type admitLiteralFunc func(r *rawCommand, n, total int64, wait bool) error

// readRequest reads one command and its literals. limit bounds the total length of its lines in bytes.
func readRequest(in *bufio.Reader, limit int, admit admitLiteralFunc) (*rawCommand, error) {
	r := &rawCommand{}
	for total := int64(0); ; r.text = append(r.text, '\n') {
		line, err := readLine(in, limit-len(r.text))
		r.text = append(r.text, line...)
		n, wait, ok := parseLiteralSize(line)
		if err != nil || !ok {
			return r, err
		}

		total += n + literalOverhead
		if r.rejection == nil {
			err := admit(r, n, total, wait)
			if refusal, ok := errors.AsType[*statusResponse](err); ok && refusal.kind == "NO" {
				r.rejection = refusal
			} else if err != nil {
				return r, err
			}
		}

		switch {
		case r.rejection != nil && wait:
			return r, nil
		case r.rejection != nil: // the client sends the literal regardless; do not parse it as commands
			_, err = io.CopyN(io.Discard, in, n)
		default:
			literal := make([]byte, n)
			_, err = io.ReadFull(in, literal)
			r.literals = append(r.literals, literal)
		}
		if err != nil {
			return r, err
		}
	}
}

// readLine reads a line of at most limit bytes and strips the line ending.
func readLine(in *bufio.Reader, limit int) (line []byte, err error) {
	for {
		piece, err := in.ReadSlice('\n')
		line = append(line, piece...)
		if len(line) > limit {
			return line, errTooLong
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r")), err
		}
	}
}

// parseLiteralSize parses a trailing {n} or {n+}. wait is true for {n}, where the client awaits a continuation
// request.
func parseLiteralSize(line []byte) (n int64, wait, ok bool) {
	line, ok = bytes.CutSuffix(line, []byte("}"))
	open := bytes.LastIndexByte(line, '{')
	if !ok || open < 0 {
		return 0, false, false
	}
	digits, plus := bytes.CutSuffix(line[open+1:], []byte("+"))
	size, err := strconv.ParseUint(string(digits), 10, 40) // saturates if the number is out of range
	return int64(size), !plus, err == nil || errors.Is(err, strconv.ErrRange)
}

// readNextRequest reads the client's next command, with the limits for the session's state.
func (s *session) readNextRequest() (*rawCommand, error) {
	if s.account == nil {
		return readRequest(s.in, preAuthCommandMax, s.admitLiteral)
	}
	s.reader.deadline = s.env.Now() + commandTimeout
	return readRequest(s.in, commandMax, s.admitLiteral)
}

// admitLiteral decides whether to accept an IMAP literal that the client has announced. It enforces the size
// limits, reserves memory, extends the read deadline and sends the continuation request.
func (s *session) admitLiteral(r *rawCommand, n, total int64, wait bool) error {
	switch {
	case s.account == nil && total > preAuthCommandMax:
		return errTooLong
	case s.account == nil:
	case total > commandMax && !r.hasMessageLiterals():
		return statusNo("LIMIT", fmt.Sprintf("The command exceeds the limit of %d bytes.", commandMax))
	case n > s.messageMax || total > s.messageMax+commandMax:
		return statusNo("TOOBIG", fmt.Sprintf("The messages in this command exceed the limit of %d bytes.",
			s.messageMax))
	default:
		if err := s.reserveMemory(total); err != nil {
			return err
		}
		if len(r.literals) == 0 {
			s.reader.deadline = s.env.Now() + literalTimeout
		}
		s.reader.deadline += time.Duration(n) * (time.Second / literalRate)
	}

	if wait {
		s.out.writeLine("+ OK")
		return s.out.flush()
	}
	return nil
}

// reserveMemory reserves enough of the transfer budget for the session to hold n bytes until releaseMemory.
// It fails instead of waiting.
func (s *session) reserveMemory(n int64) error {
	if more := n - unreservedMax - s.reserved; more > 0 {
		if !s.transferMemory.TryAcquireShare(limit.Client{Credential: s.user}, more) {
			return errMemory
		}
		s.reserved += more
	}
	return nil
}

// releaseMemory returns the session's reservation to the transfer budget.
func (s *session) releaseMemory() {
	if s.reserved > 0 {
		s.transferMemory.Release(limit.Client{Credential: s.user}, s.reserved)
		s.reserved = 0
	}
}
