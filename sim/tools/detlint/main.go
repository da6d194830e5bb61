// Command detlint runs the determinism analyzer of sim/tools/internal/lint on granary or on a store for sim/testbed,
// or lists overlong functions.
//
//	detlint PACKAGES
//	go vet -vettool=$(which detlint) ./...
//	detlint -funcs
//
// The list is printed to standard output, longest first. It is advisory, so the exit code is 0.
package main

import (
	"fmt"
	"os"

	"golang.org/x/tools/go/analysis/singlechecker"

	"granary/sim/tools/internal/lint"
)

func main() {
	if len(os.Args) == 2 && os.Args[1] == "-funcs" {
		if err := listFuncs(); err != nil {
			fmt.Fprintln(os.Stderr, "detlint:", err)
			os.Exit(1)
		}
		return
	}
	singlechecker.Main(lint.Analyzer)
}

func listFuncs() error {
	root, err := lint.FindModuleRoot(".")
	if err != nil {
		return err
	}
	files, err := lint.ParseGoFiles(root)
	if err != nil {
		return err
	}
	for _, f := range lint.LongFuncs(files) {
		fmt.Println(f)
	}
	return nil
}
