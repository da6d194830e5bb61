//go:build linux

package clients

import (
	"context"
	"strings"
)

// race is a client whose concurrent writers coordinate through conditional writes.
type race struct{ client }

// run starts the competing writers. The client program verifies the result itself.
func (r *race) run(ctx context.Context, s *scene) (cells []string, err error) {
	var writers string
	version, err := r.runOnCluster(ctx, s, func(w *session, ctx context.Context) (err error) {
		writers, err = w.runStep(ctx, "compete")
		return err
	})
	return []string{version, r.setting, strings.TrimSpace(writers)}, err
}
