#!/usr/bin/env bash
# The client of go-imap writes the names of mailboxes in UTF-8 as soon as a server offers IMAP4rev2. A server that offers
# IMAP4rev1 too expects modified UTF-7 until the client has sent ENABLE IMAP4rev2 (RFC 9051, appendix A). So a strict
# server does not find the mailbox. prod/internal/mail/source.go hides the capability from the client.
#
# Seen with go-imap v2.0.0-beta.9: T1 SELECT "Köln"
# Exits 0 while that is so. Needs Go.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cat > "$dir/main.go" <<'GO'
package main

import (
	"bufio"
	"fmt"
	"net"

	"github.com/emersion/go-imap/v2/imapclient"
)

func main() {
	server, conn := net.Pipe()
	go func() {
		c := imapclient.New(conn, nil)
		c.WaitGreeting()
		c.Select("Köln", nil)
	}()
	fmt.Fprint(server, "* PREAUTH [CAPABILITY IMAP4rev1 IMAP4rev2] hello\r\n")
	line, _ := bufio.NewReader(server).ReadString('\n')
	fmt.Print(line)
}
GO
cd "$dir"
go mod init finding 2>/dev/null
go get github.com/emersion/go-imap/v2/imapclient@v2.0.0-beta.9 2>/dev/null
go run . | tee out
grep -q 'SELECT "Köln"' out
