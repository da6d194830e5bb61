package mail

import (
	"bufio"
	"io"
	"net"
	"testing"
)

// No password may follow unless the server has agreed to TLS.
func TestRequestTLS(t *testing.T) {
	for _, test := range []struct {
		greeting, answer string
		isAgreed         bool
	}{
		{"* OK ready\r\n", "* CAPABILITY IMAP4rev1\r\ntls OK begin\r\n", true},
		{"* OK ready\r\n", "tls BAD unknown\r\n", false},
		{"* OK ready\r\n", "* BYE\r\n", false},
		{"* PREAUTH ready\r\n", "tls OK begin\r\n", false},
	} {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			io.WriteString(server, test.greeting)
			if line, _ := bufio.NewReader(server).ReadString('\n'); line == "tls STARTTLS\r\n" {
				io.WriteString(server, test.answer)
			}
		}()
		if err := requestTLS(client); (err == nil) != test.isAgreed {
			t.Errorf("%q and %q: %v", test.greeting, test.answer, err)
		}
		client.Close()
	}
}

func TestLocalMailboxName(t *testing.T) {
	if got, want := localMailboxName("a/b..c\td", '.'), "a-b/-/c-d"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
