package cluster

import (
	"context"
	"os"
)

// AddMailUser creates a mail user. The node must serve mail.
func (n *Node) AddMailUser(ctx context.Context, address, password string, flags ...string) error {
	file := n.Data + ".password"
	if err := os.WriteFile(file, []byte(password), 0o600); err != nil {
		return err
	}
	_, err := n.Run(ctx, append([]string{"mail", "user", "add", address, "--password-file", file}, flags...)...)
	return err
}
