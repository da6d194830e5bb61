//go:build linux

package clients

import (
	"context"
	"strings"
)

// concurrencyTrial tests a library whose concurrent writers coordinate through conditional writes.
type concurrencyTrial struct{ s3Client }

// run starts the library's competing writers against a cluster whose nodes are being killed. The client
// program verifies the result itself.
func (t *concurrencyTrial) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	var writers string
	version, err := t.runOnCluster(ctx, s, func(w *clientSession, ctx context.Context) (err error) {
		writers, err = w.runStep(ctx, "compete")
		return err
	})
	return []string{version, t.settingsDoc, strings.TrimSpace(writers)}, err
}
