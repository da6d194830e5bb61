package mail

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"granary/prod/internal/config"
)

const (
	sourceDialTimeout = 30 * time.Second
	// sourceLineMax bounds a line of a response. A literal may be longer.
	sourceLineMax = 1 << 20
)

var (
	flagList      = regexp.MustCompile(`FLAGS \([^)]*\)`)
	flagsResponse = regexp.MustCompile(`^\* (FLAGS|OK|\d+ FETCH) `)
	literalSize   = regexp.MustCompile(`\{(\d+)\}\r\n$`)
)

// sourceConn is a connection to the source of an import. It escapes the characters that IMAP forbids in keywords, and
// that servers send nevertheless, because the client library would close the connection. That must happen above TLS.
type sourceConn struct {
	net.Conn
	lines   *bufio.Reader
	pending []byte // the rest of the current line
	literal int64  // the number of bytes that follow it, and pass unchanged
}

func newSourceConn(c net.Conn) *sourceConn {
	return &sourceConn{Conn: c, lines: bufio.NewReaderSize(c, sourceLineMax)}
}

// dialSource connects to a URL returned by ParseImportURL. The first response is a greeting.
func dialSource(ctx context.Context, u *url.URL) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, sourceDialTimeout)
	defer cancel()
	plain, err := new(net.Dialer).DialContext(ctx, "tcp", u.Host)
	if err != nil {
		return nil, err
	}
	if u.Scheme == config.IMAP && config.IsLoopback(u.Host) {
		return newSourceConn(plain), nil
	}

	defer context.AfterFunc(ctx, func() { plain.Close() })()
	secure := tls.Client(plain, &tls.Config{ServerName: u.Hostname()})
	c := newSourceConn(secure)
	if u.Scheme == config.IMAP {
		c.pending = []byte("* OK TLS is active\r\n") // the first greeting cannot be trusted
		err = requestTLS(plain)
	}
	if err == nil {
		err = secure.HandshakeContext(ctx)
	}
	if err != nil {
		plain.Close()
		return nil, err
	}
	return c, nil
}

// requestTLS reads the greeting and completes the command STARTTLS. It discards whatever follows in plain text.
func requestTLS(c net.Conn) error {
	lines := bufio.NewScanner(c)
	if !lines.Scan() || !strings.HasPrefix(lines.Text(), "* OK") {
		return errors.Join(fmt.Errorf("unexpected greeting %.100q", lines.Text()), lines.Err())
	}
	if _, err := io.WriteString(c, "tls STARTTLS\r\n"); err != nil {
		return err
	}
	for lines.Scan() && strings.HasPrefix(lines.Text(), "* ") {
	}
	if !strings.HasPrefix(lines.Text(), "tls OK") {
		return errors.Join(fmt.Errorf("the server refuses STARTTLS: %.100q", lines.Text()), lines.Err())
	}
	return nil
}

// Read implements io.Reader.
func (c *sourceConn) Read(p []byte) (int, error) {
	if len(c.pending) == 0 && c.literal > 0 {
		n, err := c.lines.Read(p[:min(int64(len(p)), c.literal)])
		c.literal -= int64(n)
		return n, err
	}
	if len(c.pending) == 0 {
		line, err := c.lines.ReadSlice('\n')
		if err != nil {
			return 0, err
		}
		if size := literalSize.FindSubmatch(line); size != nil {
			c.literal, _ = strconv.ParseInt(string(size[1]), 10, 64)
		}
		c.pending = line
		if flagsResponse.Match(line) && !bytes.Contains(line, []byte(`BODY[] "`)) {
			c.pending = flagList.ReplaceAllFunc(line, escapeKeywords)
		}
	}
	n := copy(p, c.pending)
	c.pending = c.pending[n:]
	return n, nil
}

// escapeKeywords writes the forbidden bytes of a match of flagList as in quoted-printable text.
func escapeKeywords(list []byte) []byte {
	const start = len("FLAGS (")
	escaped := bytes.Clone(list[:start])
	for i := start; i < len(list); i++ {
		b, previous := list[i], list[i-1]
		isSystemFlag := (b == '\\' && (previous == ' ' || i == start)) || (b == '*' && previous == '\\')
		if b < ' ' || b > '~' || (strings.IndexByte(`({%*"\]`, b) >= 0 && !isSystemFlag) {
			escaped = fmt.Appendf(escaped, "=%02X", b)
		} else {
			escaped = append(escaped, b)
		}
	}
	return escaped
}
