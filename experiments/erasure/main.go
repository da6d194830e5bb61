// Command erasure compares erasure codes with three full copies: usable capacity, durability, and the simulated time
// of uploads and downloads. See README.md.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
)

func main() {
	out := flag.String("out", "experiments/erasure", "output `directory`")
	seed := flag.Uint64("seed", 1, "`seed` of the simulator")
	flag.Parse()
	for _, table := range []struct {
		file    string
		compute func() (string, error)
	}{
		{"capacity.csv", capacityCSV},
		{"durability.csv", durabilityCSV},
		{"transfers.csv", func() (string, error) { return transfersCSV(*seed) }},
	} {
		text, err := table.compute()
		if err == nil {
			err = os.WriteFile(filepath.Join(*out, table.file), []byte(text), 0o644)
		}
		if err != nil {
			fmt.Fprintf(os.Stderr, "erasure: %s: %v\n", table.file, err)
			os.Exit(1)
		}
	}
}
