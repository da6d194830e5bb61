// Command bench runs the benchmarks and the tests that need real granary processes:
//
//	go build -o bin/ ./prod/cmd/granary ./netsim/cmd/wan
//	go run ./bench SUBCOMMAND [FLAGS]
//
// Run it from the root of the repository. "bench help" lists the subcommands, and "bench help SUBCOMMAND"
// lists the flags of one. Each subcommand is implemented and documented in a package below this one.
package main

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"granary/bench/internal/console"
	"granary/bench/internal/erasure"
	"granary/bench/internal/harness"
	"granary/bench/internal/hostile"
	"granary/bench/internal/load"
	"granary/bench/internal/model"
	"granary/bench/internal/race"
	"granary/bench/internal/record"
	"granary/bench/s3lat"
)

// commands lists the subcommands. main_linux.go adds those that need Linux.
var commands = []harness.Command{
	{Name: "console", Main: console.Main, Summary: "serve the web console of a simulated cluster"},
	{Name: "erasure", Main: erasure.Main, Summary: "compare the costs of the erasure code 2+1 and of three copies"},
	{Name: "hostile", Main: hostile.Main, Summary: "test latency and restarts among 10,000 hostile connections"},
	{Name: "load", Main: load.Main, Summary: "measure the cost of every feature, beside other programs"},
	{Name: "model", Main: model.Main, Summary: "compare three nodes with the reference model"},
	{Name: "race", Main: race.Main, Summary: "run three nodes under load with the race detector"},
	{Name: "record", Main: record.Main, Summary: "proxy an S3 client and print its requests for replay in tests"},
	{Name: "s3lat", Main: s3lat.Main, Summary: "measure the request latency of any S3 endpoint"},
}

func main() {
	args := os.Args[1:]
	if len(args) > 1 && args[0] == "help" {
		args = []string{args[1], "-h"}
	}
	if len(args) == 0 || slices.Contains([]string{"help", "-h", "-help", "--help"}, args[0]) {
		printUsage(os.Stdout)
		return
	}
	i := slices.IndexFunc(commands, func(c harness.Command) bool { return c.Name == args[0] })
	if i < 0 {
		fmt.Fprintf(os.Stderr, "bench: unknown subcommand %q\n\n", args[0])
		printUsage(os.Stderr)
		os.Exit(2)
	}
	if err := commands[i].Run(args[1:]); err != nil {
		fmt.Fprintf(os.Stderr, "bench %s: %v\n", args[0], err)
		os.Exit(1)
	}
}

func printUsage(w io.Writer) {
	fmt.Fprint(w, "Usage: go run ./bench SUBCOMMAND [FLAGS]\n\nSubcommands:\n")
	slices.SortFunc(commands, func(a, b harness.Command) int { return strings.Compare(a.Name, b.Name) })
	for _, c := range commands {
		fmt.Fprintf(w, "  %-13s %s\n", c.Name, c.Summary)
	}
	fmt.Fprintln(w, "\nRun \"go run ./bench help SUBCOMMAND\" for the flags of a subcommand.")
}
