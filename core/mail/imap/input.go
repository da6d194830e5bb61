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

// Limits of a command with its literals, in bytes. Messages come on top.
const (
	anonymousMax = 8 << 10 // before the login
	commandMax   = 1 << 20
	// uncounted is how much a session may hold without asking the server's budget.
	uncounted = 64 << 10
	// literalCost is what a literal counts beyond its bytes.
	literalCost = 64
)

// Limits of time.
const (
	loginTimeout   = 3 * time.Minute  // from the greeting to the login
	commandTimeout = 31 * time.Minute // RFC 9051 §5.4 asks for 30 at least
	// A command with literals must arrive within literalTimeout, and a second for every literalRate bytes.
	literalTimeout = 2 * time.Minute
	literalRate    = 16 << 10
)

// source reads from a connection until a deadline.
type source struct {
	env      rt.Env
	conn     Conn
	ctx      context.Context
	deadline time.Duration // on the clock of Env.Now
}

// Read implements io.Reader.
func (s *source) Read(p []byte) (int, error) {
	ctx, cancel := s.env.WithTimeout(s.ctx, s.deadline-s.env.Now())
	defer cancel()
	n, err := s.conn.Read(ctx, p)
	if err != nil && s.env.Now() >= s.deadline {
		err = bye("", "The client was silent for too long.")
	}
	return n, err
}

// request is a command as it was sent.
type request struct {
	// text has its lines, separated by "\n". Each line but the last ends with the size of a literal.
	text     []byte
	literals [][]byte
	// refused is not nil if a literal was not accepted. Then only the first line counts.
	refused *status
}

// admission decides about a literal of n bytes, with which those of a request have total bytes. The client
// waits for a go-ahead if wait is true. A NO refuses the literal; other errors end the connection.
type admission func(r *request, n, total int64, wait bool) error

// readRequest reads a command whose lines have up to limit bytes together.
func readRequest(in *bufio.Reader, limit int, admit admission) (*request, error) {
	r := &request{}
	for total := int64(0); ; r.text = append(r.text, '\n') {
		line, err := readLine(in, limit-len(r.text))
		r.text = append(r.text, line...)
		n, wait, ok := literalSize(line)
		if err != nil || !ok {
			return r, err
		}
		if total += n + literalCost; r.refused == nil {
			err := admit(r, n, total, wait)
			if refusal, ok := errors.AsType[*status](err); ok && refusal.kind == "NO" {
				r.refused = refusal
			} else if err != nil {
				return r, err
			}
		}
		switch {
		case r.refused != nil && wait:
			return r, nil
		case r.refused != nil: // The bytes come anyway, and must not be taken for commands.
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

// readLine returns a line of up to limit bytes, without its end.
func readLine(in *bufio.Reader, limit int) (line []byte, err error) {
	for {
		piece, err := in.ReadSlice('\n')
		if line = append(line, piece...); len(line) > limit {
			return line, errTooLong
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r")), err
		}
	}
}

// literalSize returns the size at the end of a line, {n} or {n+}, and whether the client now waits.
func literalSize(line []byte) (n int64, wait, ok bool) {
	line, ok = bytes.CutSuffix(line, []byte("}"))
	open := bytes.LastIndexByte(line, '{')
	if !ok || open < 0 {
		return 0, false, false
	}
	digits, plus := bytes.CutSuffix(line[open+1:], []byte("+"))
	size, err := strconv.ParseUint(string(digits), 10, 40) // the greatest value, if it is out of range
	return int64(size), !plus, err == nil || errors.Is(err, strconv.ErrRange)
}

// read returns the next command of the client.
func (s *session) read() (*request, error) {
	if s.account == nil {
		return readRequest(s.in, anonymousMax, s.admit)
	}
	s.source.deadline = s.env.Now() + commandTimeout
	return readRequest(s.in, commandMax, s.admit)
}

// admit is the admission of a session.
func (s *session) admit(r *request, n, total int64, wait bool) error {
	switch {
	case s.account == nil && total > anonymousMax:
		return errTooLong
	case s.account == nil:
	case total > commandMax && !r.hasMessages():
		return no("LIMIT", fmt.Sprintf("A command may have %d bytes.", commandMax))
	case n > s.messageMax || total > s.messageMax+commandMax:
		return no("TOOBIG", fmt.Sprintf("The messages of a command may have %d bytes.", s.messageMax))
	default:
		if err := s.reserve(total); err != nil {
			return err
		}
		if len(r.literals) == 0 {
			s.source.deadline = s.env.Now() + literalTimeout
		}
		s.source.deadline += time.Duration(n) * (time.Second / literalRate)
	}
	if wait {
		s.out.line("+ OK")
		return s.out.flush()
	}
	return nil
}

// reserve makes sure that the session may hold n bytes, until release.
func (s *session) reserve(n int64) error {
	if more := n - uncounted - s.reserved; more > 0 {
		if !s.transfers.TryShare(limit.Client{Credential: s.user}, more) {
			return errMemory
		}
		s.reserved += more
	}
	return nil
}

// release gives back the memory of reserve.
func (s *session) release() {
	if s.reserved > 0 {
		s.transfers.Release(limit.Client{Credential: s.user}, s.reserved)
		s.reserved = 0
	}
}
