package daemon

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/prod/internal/network/handover"
)

// TestRestartKeepsServing checks that a restarting node reports that it is not ready, but serves new requests while it
// waits for an upload, and that its successor answers a request that was sent while neither of them ran.
func TestRestartKeepsServing(t *testing.T) {
	opts := options(t.TempDir())
	opts.Sockets = new(handover.Sockets)
	d := start(t, opts)
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	download, err := s3Client(t, d).PresignedGetObject(ctx, DevBucket, "slow", time.Hour, nil)
	if err != nil {
		t.Fatal(err)
	}
	sendGet := func() *bufio.Reader {
		c := dialS3(t, d)
		fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", download.RequestURI(), download.Host)
		return bufio.NewReader(c)
	}
	expectStatus := func(answer *bufio.Reader, want int) *http.Response {
		t.Helper()
		resp, err := http.ReadResponse(answer, nil)
		if err != nil || resp.StatusCode != want {
			t.Fatalf("%v, %v, want status %d\n%v", resp, err, want, opts.Log)
		}
		return resp
	}

	upload, uploadAnswer := beginPut(t, d, "slow", 1)
	stopped := make(chan error, 1)
	go func() { stopped <- d.Run(ctx) }()
	d.requestStop(ErrRestart)
	for text := ""; !strings.Contains(text, "stopping"); {
		_, text = get(t, overSocket(d), "http://x/readyz")
	}
	if !expectStatus(sendGet(), http.StatusNotFound).Close {
		t.Error("the client may reuse a connection that is about to be closed")
	}
	fmt.Fprint(upload, "x")
	expectStatus(uploadAnswer, http.StatusOK)
	if err := <-stopped; !errors.Is(err, ErrRestart) {
		t.Fatal(err)
	}

	queued := sendGet()
	start(t, opts)
	expectStatus(queued, http.StatusOK)
}
