// Command granary is the object store's server and its administration CLI.
package main

import (
	"context"
	"os"
	_ "time/tzdata" // lets TZ select the local time of timetables in the container image, which has no zone files

	_ "golang.org/x/crypto/x509roots/fallback"

	"granary/prod/internal/cli"
	"granary/prod/internal/storage/datadir"
)

// tuning selects the defaults, except in a build for tests; see damage.go.
var tuning datadir.Tuning

func main() {
	os.Exit(cli.Main(context.Background(), cli.Invocation{
		Args:    os.Args[1:],
		Program: os.Args[0],
		Env:     os.Environ(),
		In:      os.Stdin,
		Out:     os.Stdout,
		Err:     os.Stderr,
		Tuning:  tuning,
	}))
}
