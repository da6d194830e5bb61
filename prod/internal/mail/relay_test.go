package mail

import (
	"crypto/tls"
	"net"
	"net/textproto"
	"testing"

	"github.com/emersion/go-smtp"
)

func TestGreetingBeforeSTARTTLSNamesTheHost(t *testing.T) {
	near, far := net.Pipe()
	defer far.Close()
	go smtp.NewClientStartTLS(namingConn{near, "mail.example.org"}, new(tls.Config))
	relay := textproto.NewConn(far)
	for _, step := range [][2]string{
		{"220 relay", "EHLO mail.example.org"},
		{"250-relay\r\n250 STARTTLS", "STARTTLS"},
	} {
		if err := relay.PrintfLine("%s", step[0]); err != nil {
			t.Fatal(err)
		}
		if got, err := relay.ReadLine(); err != nil || got != step[1] {
			t.Fatalf("got %q, %v; want %q", got, err, step[1])
		}
	}
}
