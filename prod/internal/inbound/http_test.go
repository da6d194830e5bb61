package inbound

import (
	"crypto/tls"
	"log"
	"net"
	"net/http"
	"strings"
	"testing"
)

// logLines is a log that a test reads.
type logLines chan string

func (l logLines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

// TestPanicInHandshake checks that a panic during certificate lookup is logged and closes only that
// connection.
func TestPanicInHandshake(t *testing.T) {
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { panic("a fault") }})
	if err != nil {
		t.Fatal(err)
	}
	logged := make(logLines, 2)
	s := &http.Server{ReadHeaderTimeout: waitMax, ErrorLog: log.New(logged, "", 0)}
	go RunHTTPServer(s, l)
	defer s.Close()
	for range 2 {
		_, err := tls.DialWithDialer(&net.Dialer{Timeout: waitMax}, "tcp", l.Addr().String(), nil)
		if err == nil || len(logged) == 0 || !strings.Contains(<-logged, "a fault") {
			t.Fatalf("%v, and no line in the log", err)
		}
	}
}
