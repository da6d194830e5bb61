#!/usr/bin/env bash
# The server of go-smtp announces MaxMessageBytes as its SIZE, which RFC 1870 defines as the largest message that it
# accepts. But it refuses a DATA message of exactly that size, because it stops reading before the final dot.
# granary's submission port therefore accepts one byte less than it announces. Its LMTP server has its own reader.
#
# Seen with go-smtp v0.26.0: with SIZE 100, 99 bytes are accepted and 100 bytes get 552.
# Exits 0 while that is so. Needs Go.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cat > "$dir/main.go" <<'GO'
package main

import (
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/emersion/go-smtp"
)

type session struct{}

func (session) Reset()                               {}
func (session) Logout() error                        { return nil }
func (session) Mail(string, *smtp.MailOptions) error { return nil }
func (session) Rcpt(string, *smtp.RcptOptions) error { return nil }
func (session) Data(r io.Reader) error               { _, err := io.ReadAll(r); return err }

func main() {
	s := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return session{}, nil }))
	s.MaxMessageBytes = 100
	l, _ := net.Listen("tcp", "127.0.0.1:0")
	go s.Serve(l)
	c, _ := smtp.Dial(l.Addr().String())
	announced, _ := c.MaxMessageSize()
	for _, size := range []int{announced - 1, announced} {
		message := "Subject: a\r\n\r\n" + strings.Repeat("x", size-16) + "\r\n"
		fmt.Println(len(message), c.SendMail("a@example.org", []string{"b@example.org"}, strings.NewReader(message)))
	}
}
GO
cd "$dir"
go mod init finding 2>/dev/null
go get github.com/emersion/go-smtp@v0.26.0 2>/dev/null
go run . | tee out
grep -q '^99 <nil>' out && grep -q '^100 .*552' out
