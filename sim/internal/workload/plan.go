package workload

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/sim/check"
)

// Kind is the kind of an operation.
type Kind string

// Operation kinds.
const (
	Put        Kind = "put"
	Abandon    Kind = "abandon" // a put whose body is cut off midway
	Get        Kind = "get"
	Range      Kind = "range"
	Head       Kind = "head"
	Delete     Kind = "delete"
	DeleteMany Kind = "delete-many"
	List       Kind = "list"
	Copy       Kind = "copy"
	Multipart  Kind = "multipart"
	Abort      Kind = "abort"   // a multipart upload that is aborted
	Create     Kind = "create"  // a put with If-None-Match: *
	Replace    Kind = "replace" // a put with If-Match on the last observed ETag
	Remove     Kind = "remove"  // a delete with If-Match on the last observed ETag
)

// Op is one client operation of a plan.
type Op struct {
	ID     uint64        `json:"id"` // identifies the value; unique, never 0
	Client int           `json:"client"`
	Node   int           `json:"node"` // the node to try first
	Pause  time.Duration `json:"pause"`
	Kind   Kind          `json:"kind"`
	Key    string        `json:"key,omitempty"`
	Keys   []string      `json:"keys,omitempty"` // for DeleteMany
	From   string        `json:"from,omitempty"` // for Copy: the source key
	Size   int64         `json:"size,omitempty"`
	// for Multipart; all parts but the last have the minimum size
	Parts  int                    `json:"parts,omitempty"`
	Offset int64                  `json:"offset,omitempty"` // Range: first byte; Abandon: where the body ends
	Length int64                  `json:"length,omitempty"` // for Range
	Signed string                 `json:"signed,omitempty"` // how a body is signed: hash, none, chunks
	Expect bool                   `json:"expect,omitempty"` // wait for 100 Continue
	Prefix string                 `json:"prefix,omitempty"` // for List
	Delim  string                 `json:"delim,omitempty"`  // for List
	Max    int                    `json:"max,omitempty"`    // for List: the page size
	Level  check.ConsistencyLevel `json:"level,omitempty"`  // for reads; empty means the bucket's level
	// Class is the storage class of the object that the operation writes; empty means none is named.
	Class string `json:"class,omitempty"`
	// Retain is the retention period for the version that the operation writes or locks. A negative value
	// requests a legal hold.
	Retain time.Duration `json:"retain,omitempty"`
}

// Plan is a list of operations. Each client runs its own operations sequentially.
type Plan struct {
	Clients int  `json:"clients"`
	Ops     []Op `json:"ops"`
}

// Options control plan generation. The zero value selects the defaults.
type Options struct {
	Clients int           // 0: 4 to 10
	Ops     int           // number of operations of all clients; 0: 400
	Nodes   int           // 0: 1
	Span    time.Duration // approximate duration of the plan; 0: one minute
	Inline  int64         // the store's limit for inline payloads; many sizes are near it; 0: 32 KiB
	Block   int64         // the store's block size; many sizes are near it; 0: 1 MiB
	// Large is the number of operations per thousand that write more than three blocks or 5 MiB parts, which
	// are expensive to simulate. 0 means 5, and a negative value means none.
	Large int
	Kinds []Kind // the kinds that may be drawn; nil: all
	First uint64 // id of the first operation; 0: 1
	Keys  int    // number of keys besides the hot ones; 0: 5 to 64
	// SizeMin and SizeMax bound the sizes of objects that are not uploaded in parts, in bytes. If
	// SizeMax is 0, sizes vary widely.
	SizeMin, SizeMax int64
}

// partSize is the minimum size in bytes of every part but the last.
const partSize = 5 << 20

// ConditionalPrefix is the prefix of the keys for conditional writes, whose ETags the clients remember.
const ConditionalPrefix = "if/"

// DrawConditionalOps draws operations for clients that contend for a few keys with conditional writes. Operation IDs
// start at first, and client numbers at client.
func DrawConditionalOps(r *rand.Rand, nodes int, span time.Duration, client int, first uint64) (ops []Op) {
	clients, keys := 2+r.IntN(4), 1+r.IntN(3)
	kinds := []Kind{Create, Create, Replace, Replace, Replace, Remove, Get, Head}
	n := 30 + r.IntN(30)
	for i := range n {
		op := Op{
			ID:     first + uint64(i),
			Client: client + r.IntN(clients),
			Node:   r.IntN(nodes),
			Kind:   kinds[r.IntN(len(kinds))],
			Key:    fmt.Sprint(ConditionalPrefix, r.IntN(keys)),
			Signed: "hash",
		}
		if r.IntN(4) > 0 {
			op.Pause = time.Duration(r.Int64N(2 * int64(span) * int64(clients) / int64(n)))
		}
		if op.Kind == Create || op.Kind == Replace {
			if op.Size = 16 + r.Int64N(200); r.IntN(8) == 0 {
				op.Size = 40_000 + r.Int64N(40_000) // large enough to be stored in blocks
			}
		}
		ops = append(ops, op)
	}
	return ops
}

// copyPrefix is the prefix of copy destinations. These keys are never used as copy sources.
const copyPrefix = "copy/"

func (o Options) withDefaults(r *rand.Rand) Options {
	o.Clients = cmp.Or(o.Clients, 4+r.IntN(7))
	o.Ops = cmp.Or(o.Ops, 400)
	o.Nodes = cmp.Or(o.Nodes, 1)
	o.Large = cmp.Or(o.Large, 5)
	o.Span = cmp.Or(o.Span, time.Minute)
	o.Inline = cmp.Or(o.Inline, 32<<10)
	o.Block = cmp.Or(o.Block, 1<<20)
	return o
}

// planGenerator holds the parameters from which one plan's operations are drawn.
type planGenerator struct {
	r       *rand.Rand
	o       Options
	kinds   []Kind // each kind repeated according to its weight
	hot     int
	tail    int
	folders int
	hotness int // number of operations in ten that use hot keys
	pause   time.Duration
	nodes   []int // the node of each client, -1 for any
}

// DrawPlan draws a plan from a seed. It first draws the operation mix, the number of hot keys and their share of
// the traffic, so that plans differ in character and not just in order.
func DrawPlan(seed uint64, o Options) Plan {
	r := rand.New(rand.NewPCG(seed, 0x706c616e))
	p := &planGenerator{r: r, o: o.withDefaults(r)}
	weights := []struct {
		kind Kind
		most int
	}{
		{Delete, 6}, {DeleteMany, 2}, {Range, 4}, {Head, 4}, {List, 5},
		{Copy, 3}, {Multipart, 3}, {Abort, 1}, {Abandon, 2},
	}
	p.addWeightedKind(Put, 3+r.IntN(8))
	p.addWeightedKind(Get, 3+r.IntN(8))
	for _, w := range weights {
		if r.IntN(4) > 0 {
			p.addWeightedKind(w.kind, 1+r.IntN(w.most))
		}
	}
	if o.Kinds != nil {
		p.kinds = slices.DeleteFunc(p.kinds, func(k Kind) bool { return !slices.Contains(o.Kinds, k) })
	}
	p.hot = 1 + r.IntN(4)
	p.tail = 5 + r.IntN(60)
	p.folders = 1 + r.IntN(6)
	p.hotness = 2 + r.IntN(6)
	p.tail = cmp.Or(o.Keys, p.tail)
	p.pause = 2 * p.o.Span * time.Duration(p.o.Clients) / time.Duration(p.o.Ops)
	for range p.o.Clients {
		node := -1
		if r.IntN(2) == 0 {
			node = r.IntN(p.o.Nodes)
		}
		p.nodes = append(p.nodes, node)
	}
	plan := Plan{Clients: p.o.Clients}
	for i := range p.o.Ops {
		plan.Ops = append(plan.Ops, p.drawOp(max(o.First, 1)+uint64(i)))
	}
	return plan
}

// isRead reports whether operations of this kind are read-only.
func (k Kind) isRead() bool { return k == Get || k == Range || k == Head || k == List }

// DrawReadConsistency gives each consistency level to one read in eight, at random, by modifying ops. The others keep
// the bucket's level.
func DrawReadConsistency(r *rand.Rand, ops []Op) {
	for i := range ops {
		n := r.IntN(8)
		switch {
		case !ops[i].Kind.isRead():
		case n == 0:
			ops[i].Level = check.Eventual
		case n == 1:
			ops[i].Level = check.Monotonic
		case n == 2:
			ops[i].Level = check.ReadAfterWrite
		}
	}
}

func (p *planGenerator) addWeightedKind(k Kind, n int) {
	for range n {
		p.kinds = append(p.kinds, k)
	}
}

// drawOp draws one operation with the given ID.
func (p *planGenerator) drawOp(id uint64) Op {
	r := p.r
	op := Op{ID: id, Client: r.IntN(p.o.Clients), Kind: p.kinds[r.IntN(len(p.kinds))]}
	if op.Node = p.nodes[op.Client]; op.Node < 0 {
		op.Node = r.IntN(p.o.Nodes)
	}
	if r.IntN(5) > 0 { // otherwise no pause, which creates bursts
		op.Pause = time.Duration(r.Int64N(int64(p.pause) * 5 / 4))
	}
	op.Key = p.drawKey()
	switch op.Kind {
	case Put, Abandon:
		op.Size = p.drawSize()
		op.Signed = []string{"hash", "none", "chunks"}[r.IntN(3)]
		op.Expect = r.IntN(8) == 0
		if op.Kind == Abandon {
			op.Size = max(op.Size, 1)
			op.Offset = r.Int64N(op.Size)
		}
	case Get, Head:
		if r.IntN(8) == 0 {
			op.Key = p.drawCopyKey()
		}
	case Range:
		op.Offset, op.Length = r.Int64N(p.o.Inline), 1+r.Int64N(p.o.Inline)
	case DeleteMany:
		seen := map[string]bool{}
		for range 1 + r.IntN(6) {
			if k := p.drawKey(); !seen[k] {
				seen[k] = true
				op.Keys = append(op.Keys, k)
			}
		}
		op.Key = ""
	case Copy:
		op.From, op.Key = op.Key, p.drawCopyKey()
	case Multipart, Abort:
		op.Size, op.Parts = 1+r.Int64N(2*p.o.Inline), 1
		if r.IntN(100) < p.o.Large {
			op.Parts = 2
		}
	case List:
		p.drawListing(&op)
	}
	return op
}

func (p *planGenerator) drawListing(op *Op) {
	op.Key = ""
	op.Max = []int{1, 2, 3, 10, 1000}[p.r.IntN(5)]
	if p.r.IntN(2) == 0 {
		op.Delim = "/"
	}
	switch p.r.IntN(4) {
	case 0:
		op.Prefix = fmt.Sprintf("tail/%d/", p.r.IntN(p.folders))
	case 1:
		op.Prefix = "tail/"
	case 2:
		op.Prefix = "hot"
	}
}

// drawKey draws a hot key or a key from the long tail.
func (p *planGenerator) drawKey() string {
	if p.r.IntN(10) < p.hotness {
		return fmt.Sprintf("hot-%d", p.r.IntN(p.hot))
	}
	n := p.r.IntN(p.tail)
	odd := []string{"", "", "", " ä", "+%2F", "&<'"}[n%6]
	return fmt.Sprintf("tail/%d/%d%s", n%p.folders, n, odd)
}

func (p *planGenerator) drawCopyKey() string { return fmt.Sprint(copyPrefix, p.r.IntN(5)) }

// drawSize draws an object size: usually tiny or near the inline or block size limit, occasionally several
// blocks.
func (p *planGenerator) drawSize() int64 {
	r := p.r
	if p.o.SizeMax > 0 {
		return p.o.SizeMin + r.Int64N(p.o.SizeMax-p.o.SizeMin+1)
	}
	if r.IntN(1000) < p.o.Large {
		return 3*p.o.Block + r.Int64N(2*p.o.Block)
	}
	switch r.IntN(20) {
	case 0:
		return 0
	case 1, 2, 3:
		return p.o.Inline - 2 + r.Int64N(5)
	case 4, 5:
		return p.o.Inline + r.Int64N(3*p.o.Inline)
	case 6:
		return p.o.Block/4 + r.Int64N(p.o.Block/4)
	case 7:
		if r.IntN(10) == 0 {
			return p.o.Block - 2 + r.Int64N(5)
		}
	}
	return r.Int64N(4096)
}
