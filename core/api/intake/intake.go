// Package intake bounds the memory of the documents that clients send, of all together. A document is what a
// node reads whole before it acts: a list of parts or keys, settings, K2V batches and values. It also
// bounds that of the answers which a node makes whole before it sends them.
package intake

import (
	"context"
	"errors"
	"io"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// ErrFull means that the documents in hand take all the memory that there is for them, or those of this
// client its share. It passes soon.
var ErrFull = errors.New("too many documents are being read or sent")

const (
	// room is the memory for documents, in bytes.
	room = 128 << 20
	// answerRoom is the memory for answers, in bytes. Half of it holds the longest one.
	answerRoom = 192 << 20
	// small is how much of a document is not counted, in bytes. So small ones are read at any time.
	small = 16 << 10
	// step is how much memory is taken at a time, in bytes.
	step = 64 << 10
)

// Budget is a node's memory for documents and answers, which its clients share. Slow readers of answers take
// none from documents.
type Budget struct{ free, answers *limit.Semaphore }

// NewBudget returns the budget of a node.
func NewBudget(env rt.Env) *Budget {
	return &Budget{limit.NewSemaphore(env, room), limit.NewSemaphore(env, answerRoom)}
}

// Answer is the memory of one answer. It belongs to one task.
type Answer struct {
	budget *Budget
	client limit.Client
	taken  int64
}

// Answer returns an empty answer to the client of ctx. Release must follow when it is sent.
func (b *Budget) Answer(ctx context.Context) Answer { return Answer{budget: b, client: limit.Of(ctx)} }

// Hold takes memory until the answer has so many bytes. It returns ErrFull if none is left for this client.
func (a *Answer) Hold(bytes int) error {
	if more := int64(bytes) - small - a.taken; more > 0 {
		if !a.budget.answers.TryShare(a.client, more) {
			return ErrFull
		}
		a.taken += more
	}
	return nil
}

// Release gives the memory back.
func (a *Answer) Release() {
	if a.taken > 0 {
		a.budget.answers.Release(a.client, a.taken)
		a.taken = 0
	}
}

// Document reads a document, and takes memory from a Budget as the bytes come. It belongs to one task.
type Document struct {
	budget *Budget
	client limit.Client
	src    io.Reader
	size   int64 // bytes that were read
	taken  int64
}

// Document returns a reader of src, for the client of ctx. Release must follow when the request is over.
func (b *Budget) Document(ctx context.Context, src io.Reader) *Document {
	return &Document{budget: b, client: limit.Of(ctx), src: src}
}

// Read implements io.Reader. It returns ErrFull when no memory is left for this client.
func (d *Document) Read(p []byte) (int, error) {
	n, err := d.src.Read(p)
	for d.size += int64(n); d.size-small > d.taken; d.taken += step {
		if !d.budget.free.TryShare(d.client, step) {
			return 0, ErrFull
		}
	}
	return n, err
}

// Size is the number of bytes that were read.
func (d *Document) Size() int64 { return d.size }

// Release gives the memory back.
func (d *Document) Release() {
	d.budget.free.Release(d.client, d.taken)
	d.taken = 0
}
