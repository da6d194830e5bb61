package inbound

import (
	"crypto/tls"
	"net"
	"net/http"
	"testing"

	"granary/core/rt"
	"granary/prod/internal/system/sched"
)

// TestPanicInHandshake checks that a panic during certificate lookup is reported and closes only that
// connection.
func TestPanicInHandshake(t *testing.T) {
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { panic("a fault") }})
	if err != nil {
		t.Fatal(err)
	}
	env := sched.New(rt.NodeID{}, sched.Options{})
	s := &http.Server{ReadHeaderTimeout: waitMax}
	go RunHTTPServer(env, s, l)
	defer s.Close()
	for i := range int64(2) {
		_, err := tls.DialWithDialer(&net.Dialer{Timeout: waitMax}, "tcp", l.Addr().String(), nil)
		if err == nil || env.PanicCount() != i+1 {
			t.Fatalf("%v, and %d panics", err, env.PanicCount())
		}
	}
}
