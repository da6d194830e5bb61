package items

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"granary/core/api/k2v/client"
	"granary/sim/check"
	"granary/sim/wire"
)

// simulatedClient is the state of one simulated K2V client.
type simulatedClient struct {
	*runner
	seen    map[string]check.CausalContext // causal context of the last token, by key
	current Step
	random  *rand.Rand // random stream of the current step
	values  int        // number of values that the step has written
}

// stepAction is the kind of request that a step makes.
type stepAction int

const (
	readMergeWrite  stepAction = iota
	writeWithToken             // with the client's last token, from a read or a write
	blindWrite                 // without a token
	deleteWithToken            // with the client's last token
	batchInsert
	rangeOperation // reads a partition, or deletes some of its items
	poll
	plainRead
)

// actionMix lists each action as often as its share of the steps. Any change gives every seed a different run.
var actionMix = [...]stepAction{
	readMergeWrite, readMergeWrite, readMergeWrite, readMergeWrite, writeWithToken, writeWithToken,
	blindWrite, deleteWithToken, batchInsert, rangeOperation, poll, plainRead,
}

// runStep draws and executes the action of one step.
func (c *simulatedClient) runStep(s Step) {
	c.current, c.values = s, 0
	c.random = rand.New(rand.NewPCG(c.Seed^0x6974656d73, uint64(s.Client)<<32|uint64(s.Number)))
	node := c.random.IntN(c.Nodes)
	pk, sk := c.random.IntN(c.partitionKeys), c.random.IntN(c.sortKeys)
	key := historyKey(pk, sk)

	action := actionMix[c.random.IntN(len(actionMix))]
	if c.shortLived && action == readMergeWrite && c.seen[key].Token != "" {
		action = deleteWithToken
	}

	switch action {
	case readMergeWrite:
		seen := c.readItem(node, pk, sk, -1)
		if seen.At > 0 {
			c.seen[key] = c.writeItem(node, pk, sk, seen, c.nextUniqueValue())
		}
	case writeWithToken:
		c.seen[key] = c.writeItem(node, pk, sk, c.seen[key], c.nextUniqueValue())
	case blindWrite:
		c.seen[key] = c.writeItem(node, pk, sk, check.CausalContext{}, c.nextUniqueValue())
	case deleteWithToken:
		c.seen[key] = c.writeItem(node, pk, sk, c.seen[key], "")
	case batchInsert:
		c.insertBatch(node, pk)
	case rangeOperation:
		if c.sweeps && c.random.IntN(2) == 0 {
			c.deleteBatch(node, pk, sk)
		} else {
			c.readPartition(node, pk)
		}
	case poll:
		c.pollItem(node, pk, sk)
	case plainRead:
		c.seen[key] = c.readItem(node, pk, sk, -1)
	}
}

// nextUniqueValue returns a value that no other write uses.
func (c *simulatedClient) nextUniqueValue() string {
	c.values++
	return fmt.Sprintf("v%d.%d.%d", c.current.Client, c.current.Number, c.values)
}

// writeItem calls sendWrite, with a condition in every third step.
func (c *simulatedClient) writeItem(node, pk, sk int, from check.CausalContext, v string) check.CausalContext {
	return c.sendWrite(node, pk, sk, from, v, c.current.Number%3 == 0)
}

// sendWrite writes a value, or deletes the item if the value is empty. It returns the client's new causal
// context.
func (r *runner) sendWrite(node, pk, sk int, from check.CausalContext, v string, conditional bool) check.CausalContext {
	i := r.History.Begin(r.Sched.Now(), check.ItemOp{
		Write:       true,
		Key:         historyKey(pk, sk),
		Value:       v,
		From:        from,
		Conditional: conditional,
	})
	var value client.Value
	if v != "" {
		value = client.Value(v)
	}
	to := r.clientFor(node)
	ctx := r.Env.Background()
	seen := client.CausalityToken(from.Token)
	partition, sort := fmt.Sprint("pk", pk), fmt.Sprint("sk", sk)
	var token client.CausalityToken
	var err error
	if conditional {
		condition := client.Condition{Absent: seen == "", Token: seen}
		token, err = to.InsertIf(ctx, partition, sort, condition, value)
	} else {
		token, err = to.Insert(ctx, partition, sort, seen, value)
	}
	outcome := classifyWriteError(err)
	r.History.End(r.Sched.Now(), i, outcome)
	if conditional && from.Token == "" { // the write supersedes any deletions it finds
		r.History.Ops[i].From = check.CausalContext{Deleted: true, At: r.History.Ops[i].Return}
	}
	r.Sched.AddToTrace("item write", uint64(i), uint64(outcome), 0)
	if outcome != check.OK || token == "" {
		return check.CausalContext{}
	}
	op := &r.History.Ops[i]
	op.Got = check.CausalContext{Token: string(token), Deleted: v == "", At: op.Return}
	if v != "" {
		op.Got.Values = []string{v}
	}
	return op.Got
}

// classifyWriteError classifies the result of a write as acknowledged, failed or unknown.
func classifyWriteError(err error) check.Outcome {
	var refused *client.Error
	var lost *wire.Error
	switch {
	case err == nil:
		return check.OK
	case errors.Is(err, errRefused), errors.As(err, &lost) && !lost.RequestSent,
		errors.As(err, &refused) && (refused.Status < 500 || refused.Code == "ServiceUnavailable" ||
			refused.Code == "SlowDown"):
		return check.Failed
	}
	return check.Unknown
}

// insertBatch writes a random subset of a partition's items, each blindly or with its last token.
func (c *simulatedClient) insertBatch(node, pk int) {
	var list []client.BatchWrite
	var ops []int
	for sk := range c.sortKeys {
		if c.random.IntN(2) == 0 {
			continue
		}
		in := client.BatchWrite{PK: fmt.Sprint("pk", pk), SK: fmt.Sprint("sk", sk)}
		op := check.ItemOp{Write: true, Key: historyKey(pk, sk), Value: c.nextUniqueValue()}
		if seen, ok := c.seen[op.Key]; ok && seen.Token != "" && c.random.IntN(2) == 0 {
			token := client.CausalityToken(seen.Token)
			in.Token, op.From = &token, seen
		}
		in.Value = client.Value(op.Value)
		list, ops = append(list, in), append(ops, c.History.Begin(c.Sched.Now(), op))
	}
	if len(list) == 0 {
		return
	}
	outcome := classifyWriteError(c.clientFor(node).InsertBatch(c.Env.Background(), list))
	for _, i := range ops {
		c.History.End(c.Sched.Now(), i, outcome)
	}
}

// deleteBatch deletes one item or a whole partition with DeleteBatch, which takes no tokens.
func (c *simulatedClient) deleteBatch(node, pk, sk int) {
	from, to := 0, c.sortKeys
	d := client.DeleteRange{PK: fmt.Sprint("pk", pk)}
	if c.random.IntN(2) == 0 {
		from, to = sk, sk+1
		d.Start, d.SingleItem = fmt.Sprint("sk", sk), true
	}
	var ops []int
	for sk := from; sk < to; sk++ {
		op := check.ItemOp{Write: true, Sweep: true, Key: historyKey(pk, sk)}
		ops = append(ops, c.History.Begin(c.Sched.Now(), op))
	}
	counts, err := c.clientFor(node).DeleteBatch(c.Env.Background(), []client.DeleteRange{d})
	outcome, deleted := classifyWriteError(err), 0
	if err == nil {
		deleted = counts[0]
	}
	for _, i := range ops {
		c.History.End(c.Sched.Now(), i, outcome)
	}
	c.Sched.AddToTrace("item sweep", uint64(ops[0]), uint64(outcome), uint64(deleted))
}

// readPartition reads all items of a partition with ReadBatch.
func (c *simulatedClient) readPartition(node, pk int) {
	var ops []int
	for sk := range c.sortKeys {
		ops = append(ops, c.History.Begin(c.Sched.Now(), check.ItemOp{Key: historyKey(pk, sk)}))
	}
	found, err := readAllPages(c.Env.Background(), c.clientFor(node),
		client.Search{PK: fmt.Sprint("pk", pk), Tombstones: true, Reverse: c.random.IntN(2) == 0})
	for sk, i := range ops {
		item := client.Item{}
		if err == nil {
			for _, f := range found {
				if f.SortKey == fmt.Sprint("sk", sk) {
					item = f
				}
			}
		}
		c.seen[historyKey(pk, sk)] = c.recordRead(i, item, err)
	}
}

// readAllPages returns the items of all pages of a search.
func readAllPages(ctx context.Context, c *client.Client, s client.Search) (all []client.Item, err error) {
	for {
		found, err := c.ReadBatch(ctx, []client.Search{s})
		if err != nil {
			return nil, err
		}
		if all = append(all, found[0].Items...); !found[0].More {
			return all, nil
		}
		s.Start = found[0].NextStart
	}
}

// pollItem waits for a change to an item since the client's last token.
func (c *simulatedClient) pollItem(node, pk, sk int) {
	key := historyKey(pk, sk)
	from := c.seen[key]
	i := c.History.Begin(c.Sched.Now(), check.ItemOp{Key: key, Poll: true, From: from})
	item, err := c.clientFor(node).Poll(c.Env.Background(), fmt.Sprint("pk", pk), fmt.Sprint("sk", sk),
		client.CausalityToken(from.Token), pollTimeout)
	if errors.Is(err, client.ErrNotModified) {
		c.History.Ops[i].NoChange = true
		c.History.End(c.Sched.Now(), i, check.OK)
		return
	}
	c.seen[key] = c.recordRead(i, item, err)
}
