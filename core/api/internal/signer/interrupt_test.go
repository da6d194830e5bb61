package signer

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestInterrupt checks that a request whose body never arrives ends when it is interrupted, and that it still
// gets a response unless the response had begun and may be aborted too.
func TestInterrupt(t *testing.T) {
	for _, answer := range []bool{true, false} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var c Interrupter
			cut := c.AbortFunc(w, r, answer)
			cut()
			if _, err := io.ReadAll(r.Body); err == nil {
				t.Error("the body has ended by itself")
			}
			c.BeginResponse(w.Header())
			cut()
			w.WriteHeader(http.StatusForbidden)
		}))
		client, err := net.Dial("tcp", s.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.WriteString(client, "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nx")
		if err != nil {
			t.Fatal(err)
		}
		line, err := bufio.NewReader(client).ReadString('\n')
		if strings.Contains(line, "403") != answer {
			t.Errorf("answer %v: %q, %v", answer, line, err)
		}
		client.Close()
		s.Close()
	}
}
