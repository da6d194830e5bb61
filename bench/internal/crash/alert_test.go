package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"granary/bench/internal/proctest"
)

const (
	// alertTimeout is the time within which a fault, and then its repair, must be announced.
	alertTimeout = time.Minute
	// startupGracePeriod is how long a new node reports no peer as offline.
	startupGracePeriod = 15 * time.Second
)

// TestAlerts takes the disk of one idle node away and kills another node, and then repairs both. A webhook must
// receive each of the four changes exactly once and within a minute, and the peer's log must name the killed node.
func TestAlerts(test *testing.T) {
	t := proctest.Start(test)
	changes := make(chan string, 64)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var m struct {
			Alerts []struct{ Kind, Resolved string }
		}
		if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
		for _, a := range m.Alerts {
			if a.Kind == "disk-failed" || a.Kind == "node-offline" {
				changes <- fmt.Sprintf("%s, resolved: %v", a.Kind, a.Resolved != "")
			}
		}
	}))
	t.Cleanup(hook.Close)
	c := t.StartThreeNodes(t.Options())
	witness, killed := c.Nodes[0], c.Nodes[2]
	t.Command(witness, "alert", "add", "hook", hook.URL+"/secret-path")
	t.Sleep(startupGracePeriod)

	disk := filepath.Join(c.Nodes[1].DataDir, "blocks")
	t.Must(os.Rename(disk, disk+".lost"))
	t.Must(os.Mkdir(disk, 0o700))
	t.Must(killed.Kill(t.Context()))
	awaitAlerts(t, changes, false)

	t.Must(os.Remove(disk))
	t.Must(os.Rename(disk+".lost", disk))
	t.Must(killed.Start())
	awaitAlerts(t, changes, true)

	text := string(t.Get(os.ReadFile(witness.LogFile)))
	if strings.Contains(text, "secret-path") ||
		!strings.Contains(text, "a peer is offline") || !strings.Contains(text, "a peer is back online") ||
		!strings.Contains(text, killed.Name+" (zone "+killed.Zone+")") {
		t.Errorf("the log must name the killed node, and not the URL:\n%s", text)
	}
}

// awaitAlerts waits until the failed disk and the offline node have each been announced once.
func awaitAlerts(t *proctest.T, changes <-chan string, resolved bool) {
	start := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), alertTimeout)
	defer cancel()
	suffix := fmt.Sprintf(", resolved: %v", resolved)
	for want := (map[string]bool{"disk-failed" + suffix: true, "node-offline" + suffix: true}); len(want) > 0; {
		select {
		case got := <-changes:
			if !want[got] {
				t.Fatalf("unexpected alert %q", got)
			}
			delete(want, got)
			t.Logf("alert after %.0f s: %s", time.Since(start).Seconds(), got)
		case <-ctx.Done():
			t.Fatalf("missing alerts %v: %v", want, ctx.Err())
		}
	}
}
