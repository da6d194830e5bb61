package paxos

import (
	"fmt"
	"strings"

	"granary/core/lib/codec"
)

// CheckRecord validates one of this package's records during an offline check of a store. known is false if
// the record belongs to another package.
func CheckRecord(key, value []byte) (known bool, err error) {
	name, ok := strings.CutPrefix(string(key), keyPrefix)
	if !ok {
		return false, nil
	}
	s, err := codec.Load[acceptorState](value, kindState)
	switch {
	case err != nil:
		return true, err
	case name == "" || len(name) > KeyMax:
		return true, fmt.Errorf("register key of %d bytes", len(name))
	case s.Promised.compare(s.Accepted) < 0:
		return true, fmt.Errorf("round %d was accepted, but only round %d was promised", s.Accepted.Round,
			s.Promised.Round)
	case (s.Accepted == ballot{}) != (s.Value == nil):
		return true, fmt.Errorf("round %d was accepted with a value of %d bytes", s.Accepted.Round, len(s.Value))
	}
	return true, nil
}
