// Command study runs a study file in the simulator or on real processes, and writes its data, figures and report.
//
//	go run ./experiments/cmd/study [FLAGS] FILE
//
// docs/tutorial/run-a-study.md is a tutorial, and docs/reference/studies.md describes the file and the flags.
package main

import "granary/experiments/study"

func main() { study.Main(nil) }
