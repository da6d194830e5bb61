package daemon

import (
	"strings"
	"testing"
	"time"
)

func TestShortLifecycleDayRequiresDev(t *testing.T) {
	opts := options(t.TempDir())
	opts.Dev = false
	opts.Config.Peers.Listen = "127.0.0.1:0"
	opts.Config.Dev.LifecycleDay = time.Second
	_, err := Start(t.Context(), opts)
	if err == nil || !strings.Contains(err.Error(), "dev.lifecycle_day") {
		t.Errorf("a cluster node with a day of one second: %v", err)
	}
}
