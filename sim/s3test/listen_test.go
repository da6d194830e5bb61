package s3test

import (
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"
)

// connectByURL returns a client that opens a connection for each request.
func connectByURL(c *Cluster, url string) testClient {
	return testClient{c, url, &http.Transport{DisableKeepAlives: true}}
}

// Each kind of loss looks the same through a socket as through a transport.
func TestLosses(t *testing.T) {
	c := New(t, Options{Nodes: 1})
	for name, client := range map[string]testClient{"transport": connect(c, 0), "socket": connectByURL(c, c.URL(0))} {
		for loss, want := range map[Loss]error{ConnectionReset: syscall.ECONNRESET, ConnectionClosed: io.EOF} {
			c.LoseNextResponseWith(loss, nil)
			if _, err := client.transport.RoundTrip(client.newRequest("PUT", "k", "x")); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", name, err, want)
			}
		}
		c.LoseNextResponseWith(ServiceUnavailable, nil)
		wantText(t, client.send("PUT", "k", name), "status 503", "<Code>ServiceUnavailable</Code>", "] <nil>")
		wantText(t, client.send("GET", "k", ""), "status 200 ["+name+"]")
	}
}

func dial(url string) error {
	conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
	if err == nil {
		conn.Close()
	}
	return err
}

func TestCrashedNodeRefusesConnections(t *testing.T) {
	c := New(t, Options{Nodes: 2, Delay: time.Millisecond})
	first, balanced := c.URL(0), c.URL(AnyNode)
	kept := testClient{c, first, &http.Transport{}}
	wantText(t, kept.send("PUT", "k", "x"), "status 200")

	c.Crash(0)
	wantText(t, dial(first), "connection refused")
	wantText(t, kept.send("PUT", "k", "y"), "connection reset")
	must(t, dial(balanced))

	c.Crash(1)
	wantText(t, dial(balanced), "connection refused")
	wantText(t, dial(c.URL(1)), "connection refused") // the address is newer than the crash

	c.Heal()
	for _, url := range []string{first, c.URL(1), balanced} {
		wantText(t, connectByURL(c, url).send("GET", "k", ""), "status 200 [x]")
	}
}

// While the only address refuses connections, no request can advance the simulation to the end of the crash.
func TestRandomCrashEndsWithoutRequests(t *testing.T) {
	for name, crash := range map[string]func(*Cluster){
		"address before the crash": func(c *Cluster) { connectByURL(c, c.URL(AnyNode)).send("PUT", "k", "x") },
		"address after the crash": func(c *Cluster) {
			connect(c, AnyNode).send("PUT", "k", "x")
			time.Sleep(10 * time.Millisecond) // the driver is idle
			c.URL(AnyNode)
		},
	} {
		c := New(t, Options{Nodes: 1, Faults: Faults{Crash: 1}})
		crash(c)
		for deadline := time.Now().Add(time.Minute); !strings.Contains(c.History(), "node 0 restarts"); {
			if time.Now().After(deadline) {
				t.Fatalf("%s: the node has not restarted", name)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}
