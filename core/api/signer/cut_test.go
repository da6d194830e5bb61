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

// TestCut: a request whose body never comes ends when it is cut, and is answered unless its
// response had begun and may be cut too.
func TestCut(t *testing.T) {
	for _, answer := range []bool{true, false} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var c Cutter
			cut := c.Func(w, r, answer)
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
