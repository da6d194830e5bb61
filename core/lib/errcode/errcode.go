// Package errcode assigns errors the codes under which they travel between nodes. It is separate from package
// rpc so that storage packages can declare such errors without depending on the network.
//
// This package is not public API, and may change at any time.
package errcode

import (
	"errors"

	"granary/core/rt"
)

// LengthMax is the maximum length of a code in bytes.
const LengthMax = 64

// registry maps between codes and errors. It is written only during package initialization.
var registry struct {
	byCode map[string]error
	codes  []string // in order of registration
}

// Register assigns err a code and returns err. When the error of an RPC handler matches err under errors.Is,
// the caller's error then matches it too.
//
// Call it only from package-level variable declarations and init functions. It panics if the code is already
// registered or too long.
func Register(code string, err error) error {
	if registry.byCode == nil {
		registry.byCode = map[string]error{}
	}
	if code == "" || len(code) > LengthMax || registry.byCode[code] != nil {
		rt.Break("error code %q is empty, too long or taken", code)
	}
	registry.byCode[code] = err
	registry.codes = append(registry.codes, code)
	return err
}

// Matching returns the codes of all registered errors that err matches, in order of registration.
func Matching(err error) (codes []string) {
	for _, code := range registry.codes {
		if errors.Is(err, registry.byCode[code]) {
			codes = append(codes, code)
		}
	}
	return codes
}

// Lookup returns the error that has a code, or nil if there is none.
func Lookup(code string) error { return registry.byCode[code] }
