package repository

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/kopia/kopia/repo/compression"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/object"
)

// These limit memory.
const (
	readsMax        = 6       // concurrent reads of chunks
	writesMax       = 3       // concurrent writes of chunks, each of which may have to upload a pack
	changesPerFlush = 100_000 // index entries take ten times more memory until they are flushed
)

const compressor = "zstd-fastest"

// ContentID identifies stored bytes. Within a repository, equal bytes have equal IDs. It is the ID of a Kopia object,
// which consists of one or more chunks (Kopia's "contents").
type ContentID string

func (id ContentID) parse() (object.ID, error) {
	parsed, err := object.ParseID(string(id))
	if err != nil || parsed == object.EmptyID {
		return parsed, fmt.Errorf("invalid content ID %q", id)
	}
	return parsed, nil
}

// chunkSink replaces the method by which Kopia's object writers store a chunk. B is Kopia's buffer type, which is
// internal, and so can only be inferred.
type chunkSink[B any] struct {
	*content.WriteManager
	write writeFunc[B]
}

type writeFunc[B any] func(context.Context, B, content.IDPrefix, compression.HeaderID) (content.ID, error)

// WriteContent stores a chunk.
func (s chunkSink[B]) WriteContent(ctx context.Context, data B, prefix content.IDPrefix,
	c compression.HeaderID) (content.ID, error) {
	return s.write(ctx, data, prefix, c)
}

func newStoringSink[B any](r *Repository, write writeFunc[B]) chunkSink[B] {
	slots := make(chan struct{}, writesMax)
	store := func(ctx context.Context, data B, prefix content.IDPrefix, c compression.HeaderID) (content.ID, error) {
		if r.isUncompressed && prefix == "" { // metadata has a prefix
			c = content.NoCompression
		}
		slots <- struct{}{}
		defer func() { <-slots }()
		id, err := write(ctx, data, prefix, c)
		return id, r.countChange(ctx, err)
	}
	return chunkSink[B]{r.contents, store}
}

func newHashingSink[B any](r *Repository, hash func([]byte, B) []byte) chunkSink[B] {
	identify := func(_ context.Context, data B, prefix content.IDPrefix, _ compression.HeaderID) (content.ID, error) {
		return content.IDFromHash(prefix, hash(nil, data))
	}
	return chunkSink[B]{r.contents, identify}
}

// countChange takes the result of changing an index entry, and flushes the index if enough changes have accumulated.
func (r *Repository) countChange(ctx context.Context, err error) error {
	if err == nil && r.changes.Add(1)%changesPerFlush == 0 {
		return r.contents.Flush(ctx)
	}
	return err
}

func (r *Repository) initObjects(ctx context.Context) (err error) {
	format := r.keys.ObjectFormat()
	r.objects, err = object.NewObjectManager(ctx, newStoringSink(r, r.contents.WriteContent), format, nil)
	if err == nil {
		r.hasher, err = object.NewObjectManager(ctx, newHashingSink(r, r.keys.HashFunc()), format, nil)
	}
	if err == nil {
		r.emptyID, err = copyToObject(ctx, r.hasher, bytes.NewReader(nil), 0)
	}
	return err
}

// metadataOptions configures an object that goes to the metadata packs. Its chunks are small, so that a small change
// stores little.
func metadataOptions(prefix content.IDPrefix) object.WriterOptions {
	return object.WriterOptions{
		Prefix:             prefix,
		Compressor:         compressor,
		MetadataCompressor: compressor,
		Splitter:           "DYNAMIC-128K-BUZHASH",
	}
}

func (r *Repository) writeObject(ctx context.Context, o object.WriterOptions, data []byte) (object.ID, error) {
	out := r.objects.NewWriter(ctx, o)
	defer out.Close()
	if _, err := out.Write(data); err != nil {
		return object.EmptyID, err
	}
	return out.Result()
}

// chunkSource makes Kopia's object readers use readChunk.
type chunkSource struct {
	*content.WriteManager
	r *Repository
}

// GetContent reads a chunk.
func (s chunkSource) GetContent(ctx context.Context, id content.ID) ([]byte, error) {
	return s.r.readChunk(ctx, id)
}

// readChunk returns ErrDamaged if a chunk is not in the index, or if two reads found it missing or changed. During a
// run it then drops the chunk from the index, so that writing the same bytes stores them again.
func (r *Repository) readChunk(ctx context.Context, id content.ID) ([]byte, error) {
	r.readSlots <- struct{}{}
	defer func() { <-r.readSlots }()
	data, err := r.contents.GetContent(ctx, id)
	if err == nil || isFault(err) {
		return data, err
	}

	r.damageMu.Lock()
	defer r.damageMu.Unlock()
	info, err := r.contents.ContentInfo(ctx, id)
	if errors.Is(err, content.ErrContentNotFound) {
		return nil, fmt.Errorf("%w: content %v is not in the index", ErrDamaged, id)
	} else if err != nil {
		return nil, err
	}
	r.storage.forgetBlob(info.PackBlobID)
	if data, err = r.contents.GetContent(ctx, id); err == nil || isFault(err) || ctx.Err() != nil {
		return data, err
	}
	if !info.Deleted {
		r.suspects[info.PackBlobID] = true
		if r.writing.Load() {
			if err := r.revokeReceipt(ctx); err != nil {
				return nil, err
			}
			if err := r.contents.DeleteContent(ctx, id); err != nil {
				return nil, err
			}
		}
	}
	return nil, fmt.Errorf("%w: %s is missing or has changed", ErrDamaged, r.storage.backend.path(info.PackBlobID))
}

func (r *Repository) openObject(ctx context.Context, id object.ID) (io.ReadSeekCloser, error) {
	in, err := object.Open(ctx, chunkSource{r.contents, r}, id)
	if err != nil {
		return nil, err
	}
	return &objectReader{Reader: in}, nil
}

// objectReader repeats its first error. Kopia's reader discards the bytes that a failed Read has already copied, so a
// caller that continued, as json.Decoder.More does, would get a gap.
type objectReader struct {
	object.Reader
	err error
}

// Read implements io.Reader.
func (r *objectReader) Read(p []byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	n, err := r.Reader.Read(p)
	if err != io.EOF {
		r.err = err
	}
	return n, err
}

// OpenContent returns a reader of stored content. Missing or changed data results in ErrDamaged, never in a truncated
// body. Reading small contents in about the order in which they were written takes few requests.
func (r *Repository) OpenContent(ctx context.Context, id ContentID) (io.ReadCloser, error) {
	parsed, err := id.parse()
	if err != nil {
		return nil, err
	}
	if parsed == r.emptyID { // a tree does not refer to the content of an object that stands for a folder
		return io.NopCloser(bytes.NewReader(nil)), nil
	}
	if list, ok := parsed.IndexObjectID(); ok {
		return r.openParts(ctx, list)
	}
	return r.openObject(ctx, parsed)
}

var errChunkList = errors.New("cannot list the chunks of a file")

// visitChunks calls visit for each chunk of an object, including those that list the others. It continues after
// ErrDamaged as far as it can, and then returns that.
func (r *Repository) visitChunks(ctx context.Context, id object.ID, visit func(content.ID) error) error {
	if chunk, _, ok := id.ContentID(); ok {
		return visit(chunk)
	}
	list, _ := id.IndexObjectID()
	if err := r.visitChunks(ctx, list, visit); err != nil {
		return fmt.Errorf("%w: %w", errChunkList, err)
	}
	parts, err := object.LoadIndexObject(ctx, chunkSource{r.contents, r}, list)
	if err != nil {
		return fmt.Errorf("%w: %w", errChunkList, err)
	}
	var damage error
	for _, part := range parts {
		if err := r.visitChunks(ctx, part.Object, visit); errors.Is(err, ErrDamaged) {
			damage = err
		} else if err != nil {
			return err
		}
	}
	return damage
}

// requireIndexed returns ErrDamaged unless the index has a live entry for a chunk.
func (r *Repository) requireIndexed(ctx context.Context, id content.ID) error {
	info, err := r.contents.ContentInfo(ctx, id)
	if info.Deleted || errors.Is(err, content.ErrContentNotFound) {
		return ErrDamaged
	}
	return err
}

func ignoreDamage(err error) error {
	if errors.Is(err, ErrDamaged) {
		return nil
	}
	return err
}
