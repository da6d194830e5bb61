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
	flag.Parse()
	for _, table := range []struct {
		file    string
		compute func() (string, error)
	}{
		{"capacity.csv", capacityCSV},
		{"durability.csv", durabilityCSV},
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
