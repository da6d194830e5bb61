package app

import "fmt"

// RefuseEmptyFlags returns a usage error if the command line gives an empty value to one of the flags, which are named
// with their dashes. That is usually an unset variable in a script, and must not pass for the absence of the flag.
func (a *App) RefuseEmptyFlags(flags ...string) error {
	for _, flag := range flags {
		for i, arg := range a.Args {
			isNextEmpty := i+1 < len(a.Args) && a.Args[i+1] == ""
			if arg == flag+"=" || (arg == flag && isNextEmpty) {
				return UsageError(fmt.Errorf("%s: the value is empty", flag))
			}
		}
	}
	return nil
}
