package repository

import (
	"bytes"
	"context"
	"io"
	"io/fs"

	"github.com/kopia/kopia/repo/object"
)

// A reader requests one chunk in advance for each prefetchStepBytes of its content, up to prefetchMax. Small contents
// need none, because many of them are read at a time.
const (
	prefetchStepBytes = 24 << 20
	prefetchMax       = readsMax - 1
)

// partsReader reads a content that has several chunks. Unlike Kopia's reader, it keeps the line busy between them.
type partsReader struct {
	r      *Repository
	ctx    context.Context
	cancel context.CancelFunc
	depth  int // the number of chunks that are requested in advance

	unrequested []object.IndirectObjectEntry
	requested   []chan loadedPart
	current     loadedPart
}

type loadedPart struct {
	data io.Reader
	err  error
}

// openParts opens the content whose chunks are listed in the given object.
func (r *Repository) openParts(ctx context.Context, list object.ID) (io.ReadCloser, error) {
	parts, err := object.LoadIndexObject(ctx, chunkSource{r.contents, r}, list)
	if err != nil {
		return nil, err
	}
	var size int64
	for _, part := range parts {
		size += part.Length
	}
	in := &partsReader{
		r:           r,
		depth:       int(min(size/prefetchStepBytes, prefetchMax)),
		unrequested: parts,
		current:     loadedPart{data: bytes.NewReader(nil)},
	}
	in.ctx, in.cancel = context.WithCancel(ctx)
	return in, nil
}

// Read implements io.Reader. It repeats its first error.
func (in *partsReader) Read(p []byte) (n int, err error) {
	for n == 0 && len(p) > 0 && in.current.err == nil {
		n, in.current.err = in.current.data.Read(p)
		if in.current.err == io.EOF {
			in.current = loadedPart{} // frees the chunk during the wait
			in.current = in.awaitNextPart()
		}
	}
	return n, in.current.err
}

func (in *partsReader) awaitNextPart() loadedPart {
	for len(in.unrequested) > 0 && len(in.requested) <= in.depth {
		part, result := in.unrequested[0], make(chan loadedPart, 1)
		in.unrequested, in.requested = in.unrequested[1:], append(in.requested, result)
		go func() {
			data, err := in.r.openObject(in.ctx, part.Object)
			result <- loadedPart{data, err}
		}()
	}
	if len(in.requested) == 0 {
		return loadedPart{err: io.EOF}
	}
	next := in.requested[0]
	in.requested = in.requested[1:]
	return <-next
}

// Close cancels the outstanding requests, and waits for them.
func (in *partsReader) Close() error {
	in.cancel()
	for _, result := range in.requested {
		<-result
	}
	in.requested, in.current = nil, loadedPart{err: fs.ErrClosed}
	return nil
}
