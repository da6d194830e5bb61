package inbound

import (
	"io"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
)

// A request whose client has given up during a pause must not run afterwards. The test uses a Unix socket, whose
// closing is visible to the other end at once, and a bubble, in which backlogTime cannot pass.
func TestAbandonedConnectionIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "s")
		socket, err := net.Listen("unix", path)
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		l := &Listener{Listener: socket, Limiter: NewConnLimiter(LimiterOptions{Max: 10})}
		send := func(request string) net.Conn {
			conn, err := net.Dial("unix", path)
			if err == nil {
				_, err = io.WriteString(conn, request)
			}
			if err != nil {
				t.Fatal(err)
			}
			return conn
		}

		resume := Pause([]*Listener{l})
		send("old").Close()
		defer send("new").Close()
		resume()

		accepted, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer accepted.Close()
		if got, err := io.ReadAll(io.LimitReader(accepted, 3)); string(got) != "new" {
			t.Errorf("got the request %q and the error %v, want that of the client that is still waiting", got, err)
		}
	})
}
