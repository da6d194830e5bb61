package local

import (
	"context"

	"granary/core/rt"
)

// File is the stored form of a block on its way to a disk.
type File struct {
	Hash Hash
	Data []byte
	// Buffer, if not nil, is the only memory behind Data that may be reused. A disk whose write outlives its
	// call then needs no copy of Data, but must call Buffer.Abandon before that call returns.
	Buffer *Buffer
	// IsRewrite is a hint that the node already has the block, which the caller may not have read.
	IsRewrite bool
}

// BatchWriter is a Disk that can write several files at a lower cost than that of a Write for each.
type BatchWriter interface {
	// WriteAll writes files with distinct hashes, and returns an error or nil for each. The contract of Disk.Write
	// applies to each file by itself, so any of them may fail, or be lost in a crash, without the others.
	WriteAll(ctx context.Context, files []File) []error
}

// WriteAll is BatchWriter.WriteAll for any disk.
func WriteAll(ctx context.Context, env rt.Env, d Disk, files []File) []error {
	if w, ok := d.(BatchWriter); ok {
		return w.WriteAll(ctx, files)
	}
	return WriteEach(ctx, env, d, files)
}

// WriteEach implements BatchWriter.WriteAll with concurrent calls of Disk.Write.
func WriteEach(ctx context.Context, env rt.Env, d Disk, files []File) []error {
	return RunConcurrently(env, len(files), func(i int) error { return d.Write(ctx, files[i].Hash, files[i].Data) })
}

// RunConcurrently calls f for each index below n, and returns the results. A single call needs no task. A panic in one
// of several calls becomes its error.
func RunConcurrently(env rt.Env, n int, f func(i int) error) []error {
	if n == 1 {
		return []error{f(0)}
	}
	errs := make([]error, n)
	tasks := rt.NewGroup(env, env.Background())
	for i := range n {
		tasks.Go("write block", func(context.Context) error {
			errs[i] = rt.Guard(env, "write block", func() error { return f(i) })
			return nil
		})
	}
	_ = tasks.Wait() // the tasks return no error
	return errs
}
