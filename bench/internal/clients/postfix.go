//go:build linux

package clients

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

// postfixTrial runs the mail guide's commands for Postfix and Rspamd, and sends mail in both directions.
type postfixTrial struct{}

func (postfixTrial) label() string { return "postfix" }

func (postfixTrial) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	if err := s.installClient(ctx, "postfix"); err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, filepath.Join(s.sourceDir, "mail", "postfix.sh"), s.binary)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, outputTail(stderr.String()))
	}
	return []string{strings.TrimSpace(string(out)), "those of the guide", "-", "-"}, nil
}
