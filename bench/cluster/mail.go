package cluster

import (
	"context"
	"os"
)

// AddMailUser creates a mail user. The node must serve mail.
func (n *Node) AddMailUser(ctx context.Context, address, password string, flags ...string) error {
	file := n.DataDir + ".password"
	if err := os.WriteFile(file, []byte(password), 0o600); err != nil {
		return err
	}
	args := []string{"mail", "user", "add", address, "--password-file", file}
	_, err := n.RunCommand(ctx, append(args, flags...)...)
	return err
}
