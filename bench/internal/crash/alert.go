package crash

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"time"

	"granary/bench/cluster"
)

const (
	// alertTimeout is the time within which a fault, and then its repair, must be announced.
	alertTimeout = time.Minute
	// startupGracePeriod is how long a new node reports no peer as offline.
	startupGracePeriod = 15 * time.Second
)

// CheckAlerts takes the disk of one idle node away and kills another node, and then repairs both. A webhook must
// receive each of the four changes exactly once and within a minute, and the peer's log must name the killed node.
func CheckAlerts(ctx context.Context, o Options) (err error) {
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
	defer hook.Close()
	c, err := cluster.StartThreeNodes(ctx, cluster.Options{Binary: o.Binary, Folder: filepath.Join(o.Folder, "alerts")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	witness, killed := c.Nodes[0], c.Nodes[2]
	if _, err := witness.RunCommand(ctx, "alert", "add", "hook", hook.URL+"/secret-path"); err != nil {
		return err
	}
	time.Sleep(startupGracePeriod)
	disk := filepath.Join(c.Nodes[1].DataDir, "blocks")
	if err := errors.Join(os.Rename(disk, disk+".lost"), os.Mkdir(disk, 0o700), killed.Kill(ctx)); err != nil {
		return err
	}
	if err := o.awaitAlerts(ctx, changes, false); err != nil {
		return err
	}
	if err := errors.Join(os.Remove(disk), os.Rename(disk+".lost", disk), killed.Start()); err != nil {
		return err
	}
	if err := o.awaitAlerts(ctx, changes, true); err != nil {
		return err
	}
	log, err := os.ReadFile(witness.LogFile)
	if text := string(log); err == nil && (strings.Contains(text, "secret-path") ||
		!strings.Contains(text, "a peer is offline") || !strings.Contains(text, "a peer is back online") ||
		!strings.Contains(text, killed.Name+" (zone "+killed.Zone+")")) {
		err = fmt.Errorf("the log must name the killed node, and not the URL:\n%s", text)
	}
	return err
}

// awaitAlerts waits until the failed disk and the offline node have each been announced once.
func (o Options) awaitAlerts(ctx context.Context, changes <-chan string, resolved bool) error {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, alertTimeout)
	defer cancel()
	suffix := fmt.Sprintf(", resolved: %v", resolved)
	for want := (map[string]bool{"disk-failed" + suffix: true, "node-offline" + suffix: true}); len(want) > 0; {
		select {
		case got := <-changes:
			if !want[got] {
				return fmt.Errorf("unexpected alert %q", got)
			}
			delete(want, got)
			o.Logf("alert after %.0f s: %s", time.Since(start).Seconds(), got)
		case <-ctx.Done():
			return fmt.Errorf("missing alerts %v: %w", want, ctx.Err())
		}
	}
	return nil
}
