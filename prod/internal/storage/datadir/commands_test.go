//go:build failpoints

package datadir_test

import (
	"context"
	"strings"

	"granary/prod/internal/cli"
	"granary/prod/internal/storage/datadir"
)

func init() {
	datadir.RunCLI = func(ctx context.Context, env, args []string) string {
		var out strings.Builder
		cli.Main(ctx, cli.Invocation{Args: args, Env: env, In: strings.NewReader(""), Out: &out, Err: &out})
		return out.String()
	}
}
