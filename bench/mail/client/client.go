// Package client speaks just enough IMAP and LMTP to measure and compare servers. It parses no answers, so it
// takes little CPU from a server on the same machine, and shows the bytes that were sent.
package client

import (
	"bufio"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"
)

// timeout bounds one command.
const timeout = 2 * time.Minute

// ErrRefused means that a server answered with a failure. The connection can go on.
var ErrRefused = errors.New("refused")

// IMAP is a session that is logged in. It belongs to one goroutine.
type IMAP struct {
	net.Conn
	in      *bufio.Reader
	deflate *flate.Writer // nil: no COMPRESS
}

// Login reads the greeting and logs in. It closes the connection if it fails.
func Login(conn net.Conn, user, password string) (*IMAP, error) {
	c := &IMAP{Conn: conn, in: bufio.NewReader(conn)}
	if _, err := c.Do("LOGIN %q %q", user, password); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return c, nil
}

// Do sends a command and returns the untagged answers. Errors: ErrRefused, those of the connection.
func (c *IMAP) Do(format string, args ...any) (string, error) {
	return c.exchange("t " + fmt.Sprintf(format, args...))
}

// exchange sends a line, and reads up to the tagged answer.
func (c *IMAP) exchange(command string) (string, error) {
	if err := c.send(command); err != nil {
		return "", err
	}
	answers, last, err := c.Until(func(line string) bool { return strings.HasPrefix(line, "t ") })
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

// Idle sends IDLE, and waits until the server idles.
func (c *IMAP) Idle() error {
	if err := c.send("t IDLE"); err != nil {
		return err
	}
	_, last, err := c.Until(func(line string) bool { return line[0] != '*' })
	if err == nil && last[0] != '+' {
		err = fmt.Errorf("IDLE: %w: %s", ErrRefused, strings.TrimSpace(last))
	}
	return err
}

// Done ends IDLE.
func (c *IMAP) Done() error {
	_, err := c.exchange("DONE")
	return err
}

// Compress turns on COMPRESS=DEFLATE.
func (c *IMAP) Compress() (err error) {
	if _, err := c.Do("COMPRESS DEFLATE"); err != nil {
		return err
	}
	c.in = bufio.NewReader(flate.NewReader(c.in))
	c.deflate, err = flate.NewWriter(c.Conn, flate.HuffmanOnly)
	return err
}

// send writes a line.
func (c *IMAP) send(line string) error {
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if c.deflate == nil {
		_, err := io.WriteString(c.Conn, line+"\r\n")
		return err
	}
	_, err := io.WriteString(c.deflate, line+"\r\n")
	return errors.Join(err, c.deflate.Flush())
}

// Until reads answers until one matches. It returns those before it, and that one.
func (c *IMAP) Until(matches func(answer string) bool) (before, last string, err error) {
	var all strings.Builder
	for {
		answer, err := c.answer()
		if err != nil || matches(answer) {
			return all.String(), answer, err
		}
		all.WriteString(answer)
	}
}

// answer reads one answer with its literals.
func (c *IMAP) answer() (string, error) {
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
	rest, err = c.answer()
	return line + string(literal) + rest, err
}
