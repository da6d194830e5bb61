package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"granary/core/rt"
	"granary/sim/check"
)

// Get reads a key through the named node. Like Put and Delete, it must be called from a task outside the cluster,
// and it returns the operation as recorded in History. The Outcome is OK after a response, Failed if the node was
// down, and otherwise Unknown, with the error in Note.
func (c *Cluster) Get(node, key string) check.Op {
	return c.send(Op{Node: node, Kind: check.Get, Key: key})
}

// Put writes the text of value, such as "v7", through the named node. The checkers require that no two writes
// have the same value, and that it is not 0.
func (c *Cluster) Put(node, key string, value check.ValueID) check.Op {
	return c.send(Op{Node: node, Kind: check.Put, Key: key, Value: value})
}

// Delete deletes a key through the named node. The run fails if the store is not a Deleter.
func (c *Cluster) Delete(node, key string) check.Op {
	return c.send(Op{Node: node, Kind: check.Delete, Key: key})
}

// send performs op now, and records it.
func (c *Cluster) send(op Op) check.Op {
	var value []byte
	if op.Kind == check.Put {
		value = c.encodeValue(op.Value)
	}
	i := c.History.Begin(c.Sched.Now(), check.Op{
		Client: slices.Index(c.Machines, c.MachineNamed(op.Node)),
		Node:   op.Node,
		Kind:   op.Kind,
		Key:    op.Key,
		Value:  op.Value,
	})
	err := c.RunOn(op.Node, c.Timeout, func(ctx context.Context, s Store) (err error) {
		switch op.Kind {
		case check.Put:
			return s.Put(ctx, op.Key, value)
		case check.Delete:
			d, ok := s.(Deleter)
			if !ok {
				rt.Break("the workload deletes keys, but %T is not a testbed.Deleter", s)
			}
			return d.Delete(ctx, op.Key)
		}
		value, err = s.Get(ctx, op.Key)
		return err
	})
	result, outcome := &c.History.Ops[i], check.OK
	result.Size = int64(len(value))
	switch {
	case op.Kind == check.Get && errors.Is(err, ErrNotFound):
		result.Absent = true
	case errors.Is(err, ErrDown):
		outcome, result.Note = check.Failed, err.Error()
	case errors.Is(err, ErrNoQuorum):
		outcome, result.Note = check.Unknown, ErrNoQuorum.Error()
	case err != nil:
		outcome = check.Unknown
		result.Note, _, _ = strings.Cut(err.Error(), "\n")
	case op.Kind == check.Get:
		result.Value, err = parseValueID(string(bytes.TrimRight(value, " ")))
		if err != nil || !bytes.Equal(value, c.encodeValue(result.Value)) {
			result.Mismatch = fmt.Sprintf("no client wrote the %d bytes %.20q", len(value), value)
		}
	}
	c.History.End(c.Sched.Now(), i, outcome)
	return *result
}

// encodeValue returns the bytes that stand for a value.
func (c *Cluster) encodeValue(v check.ValueID) []byte {
	text := v.String()
	return append([]byte(text), bytes.Repeat([]byte{' '}, max(c.ValueSize-len(text), 0))...)
}

func parseValueID(text string) (check.ValueID, error) {
	digits, ok := strings.CutPrefix(text, "v")
	n, err := strconv.ParseUint(digits, 10, 64)
	if !ok || err != nil || n == 0 {
		return 0, fmt.Errorf("%q is not a value such as v7", text)
	}
	return check.ValueID(n), nil
}
