//go:build linux

package clients

import (
	"context"
	"strings"
)

// race is a client whose writers compete by conditional writes.
type race struct{ client }

// run lets the writers compete. The client's program checks the result.
func (r *race) run(ctx context.Context, s *scene) (cells []string, err error) {
	var writers string
	version, err := r.onThree(ctx, s, func(w *work, ctx context.Context) (err error) {
		writers, err = w.step(ctx, "compete")
		return err
	})
	return []string{version, r.setting, strings.TrimSpace(writers)}, err
}
