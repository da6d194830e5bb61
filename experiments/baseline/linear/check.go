package linear

import (
	"fmt"
	"math"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is the type of an operation.
type Kind uint8

// The operation types.
const (
	Get Kind = iota
	Put
	Remove
)

// Op is a request in a history.
type Op struct {
	Client     int
	Kind       Kind
	Key        string
	Value      uint64        // value written or read, unique per write; 0 means that the key is absent
	Start, End time.Duration // End is 0 for a write that received no response
}

// NonLinearizableKeys returns the keys whose operations are not linearizable, in order of first appearance.
func NonLinearizableKeys(history []Op) []string {
	var keys, bad []string
	byKey := map[string][]porcupine.Operation{}
	for _, op := range history {
		if byKey[op.Key] == nil {
			keys = append(keys, op.Key)
		}
		end := int64(op.End)
		if op.End == 0 {
			end = math.MaxInt64
		}
		byKey[op.Key] = append(byKey[op.Key], porcupine.Operation{ClientId: op.Client, Input: op, Output: op.Value,
			Call: int64(op.Start), Return: end})
	}
	for _, key := range keys {
		if !porcupine.CheckOperations(registerModel, byKey[key]) {
			bad = append(bad, key)
		}
	}
	return bad
}

// registerModel is the sequential specification of a single key. Its state is the key's value.
var registerModel = porcupine.Model{
	Init: func() any { return uint64(0) },
	Step: func(state, input, _ any) (bool, any) {
		switch op := input.(Op); op.Kind {
		case Put:
			return true, op.Value
		case Remove:
			return true, uint64(0)
		default:
			return op.Value == state.(uint64), state
		}
	},
	DescribeOperation: func(input, _ any) string { return fmt.Sprintf("%+v", input) },
}
