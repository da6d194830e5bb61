// Package client implements the minimal IMAP client needed to compare servers. It does not parse responses, so it
// exposes the exact bytes received.
package client

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"
)

// commandTimeout bounds one command. A search of every message is slow on a busy machine.
const commandTimeout = 10 * time.Minute

// ErrRefused means that the server responded with a failure. The connection remains usable.
var ErrRefused = errors.New("refused")

// IMAP is an authenticated IMAP session. It is not safe for concurrent use.
type IMAP struct {
	net.Conn
	in *bufio.Reader
}

// Login reads the greeting and logs in. It closes the connection if it fails.
func Login(conn net.Conn, user, password string) (*IMAP, error) {
	c := &IMAP{Conn: conn, in: bufio.NewReader(conn)}
	if _, err := c.Do("LOGIN %q %q", user, password); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return c, nil
}

// Do sends a command and returns the untagged responses.
//
// Errors: ErrRefused; connection errors.
func (c *IMAP) Do(format string, args ...any) (string, error) {
	return c.exchange("t " + fmt.Sprintf(format, args...))
}

// exchange sends a line and reads up to the tagged response.
func (c *IMAP) exchange(command string) (string, error) {
	if err := c.sendLine(command); err != nil {
		return "", err
	}
	answers, last, err := c.ReadUntil(func(line string) bool { return strings.HasPrefix(line, "t ") })
	if err == nil && !strings.HasPrefix(last, "t OK") {
		err = fmt.Errorf("%w: %s", ErrRefused, strings.TrimSpace(last))
	}
	if err != nil {
		return answers, fmt.Errorf("%.40q: %w", command, err)
	}
	return answers, nil
}

// Append adds a message to a mailbox.
func (c *IMAP) Append(mailbox string, message []byte) error {
	_, err := c.Do("APPEND %s {%d+}\r\n%s", mailbox, len(message), message)
	return err
}

// sendLine resets the connection's deadline and sends a line terminated by CRLF.
func (c *IMAP) sendLine(line string) error {
	if err := c.SetDeadline(time.Now().Add(commandTimeout)); err != nil {
		return err
	}
	_, err := io.WriteString(c.Conn, line+"\r\n")
	return err
}

// ReadUntil reads responses until one matches. It returns the preceding responses and the matching response.
func (c *IMAP) ReadUntil(matches func(answer string) bool) (before, last string, err error) {
	var all strings.Builder
	for {
		answer, err := c.readResponse()
		if err != nil || matches(answer) {
			return all.String(), answer, err
		}
		all.WriteString(answer)
	}
}

// readResponse reads one response, including its literals.
func (c *IMAP) readResponse() (string, error) {
	line, err := c.in.ReadString('\n')
	rest, announces := strings.CutSuffix(line, "}\r\n")
	if err != nil || !announces {
		return line, err
	}
	size, err := strconv.ParseUint(rest[strings.LastIndexByte(rest, '{')+1:], 10, 30)
	if err != nil {
		return line, err
	}
	literal := make([]byte, size)
	if _, err := io.ReadFull(c.in, literal); err != nil {
		return line, err
	}
	rest, err = c.readResponse()
	return line + string(literal) + rest, err
}
