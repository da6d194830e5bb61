package layout

import (
	"flag"
	"strconv"

	"granary/sim/testtier"
)

// init asks for more random cases than rapid's default; -rapid.checks on the command line still wins.
func init() {
	if err := flag.Set("rapid.checks", strconv.Itoa(testtier.Repetitions(1000, 5000))); err != nil {
		panic(err)
	}
}
