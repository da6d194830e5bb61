package client

import (
	"errors"
	"fmt"
	"net"
	"net/textproto"
	"time"
)

// LMTP is a connection for delivering mail. It is not safe for concurrent use.
type LMTP struct {
	net.Conn
	text *textproto.Conn
}

// NewLMTP starts an LMTP session on conn by reading the greeting and sending LHLO. It closes the connection
// if it fails.
func NewLMTP(conn net.Conn) (*LMTP, error) {
	c := &LMTP{Conn: conn, text: textproto.NewConn(conn)}
	err := c.exchange("", 220)
	if err == nil {
		err = c.exchange("LHLO localhost\r\n", 250)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return c, nil
}

// Deliver sends a message with pipelining, as Postfix does. The message must end with CRLF and must have no
// line that starts with a dot.
func (c *LMTP) Deliver(to string, message []byte) error {
	err := c.exchange("MAIL FROM:<sender@example.net>\r\nRCPT TO:<"+to+">\r\nDATA\r\n", 250, 250, 354)
	if err != nil {
		return err
	}
	return c.exchange(string(message)+".\r\n", 250)
}

// exchange sends text to the server and reads one reply for each of codes, which must be its status code.
func (c *LMTP) exchange(text string, codes ...int) error {
	err := c.SetDeadline(time.Now().Add(commandTimeout))
	if err == nil {
		_, err = c.Write([]byte(text))
	}
	for i := 0; err == nil && i < len(codes); i++ {
		_, _, err = c.text.ReadResponse(codes[i])
	}
	if err != nil {
		return fmt.Errorf("LMTP %.20q: %w", text, err)
	}
	return nil
}
