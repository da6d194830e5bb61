package inbound

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"granary/core/rt"
	"granary/prod/internal/system/sched"
)

// A request learns that its client has stalled, and only once it has read all that has arrived.
func TestInputReportsStalls(t *testing.T) {
	const first = 20_000 // more than net/http buffers, and little enough to arrive at once
	raw, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	client, err := net.Dial("tcp", raw.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	const request = "PUT / HTTP/1.1\r\nHost: test\r\nContent-Length: %d\r\n\r\n%*s"
	sent, err := fmt.Fprintf(client, request, first+1, first, "")
	if err != nil {
		t.Fatal(err)
	}

	stalledAt := make(chan int64, 2)
	s := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		in := rt.InputFrom(r.Context())
		in.OnStall(func() {
			in.OnStall(nil)
			stalledAt <- in.BytesRead()
		})
		_, _ = io.Copy(io.Discard, r.Body)
	})}
	l := &Listener{Listener: raw, Limiter: NewConnLimiter(LimiterOptions{Max: 8})}
	go RunHTTPServer(sched.New(rt.NodeID{}, sched.Options{}), s, l)
	defer s.Close()

	select {
	case read := <-stalledAt:
		if read != int64(sent) {
			t.Errorf("a stall after %d of %d bytes", read, sent)
		}
	case <-time.After(waitMax):
		t.Error("no stall was reported")
	}
}
