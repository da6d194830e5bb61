// Command plots renders the figures in the given directories and their subdirectories, and prints the names
// of the files written. The figures are described by figures.toml files; see package plots.
package main

import (
	"fmt"
	"os"

	"granary/plots"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: plots DIRECTORY...")
		os.Exit(2)
	}
	for _, folder := range os.Args[1:] {
		drawn, err := plots.DrawAll(folder)
		for _, name := range drawn {
			fmt.Println(name)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "plots:", err)
			os.Exit(1)
		}
	}
}
