package mail

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/mail/mime"
	"granary/core/rt"
	s3client "granary/core/s3/client"
)

const (
	// chunkSize is the number of message bytes that are compressed and encrypted as one unit.
	chunkSize = 256 << 10
	// chunkOverheadMax bounds the bytes that compression and encryption add to a chunk.
	chunkOverheadMax = 64
	// chunksPerRequest is the maximum number of chunks that a read holds at once, or fetches as one range.
	chunksPerRequest = 8
	// summaryHeaderMax is the largest message header stored in a Summary, in bytes.
	summaryHeaderMax = 32 << 10
	// summariesPerRequest limits a read of summaries, each of which a hostile sender can make half a MiB large.
	summariesPerRequest = 100
	rawPrefix           = "raw/"
)

// BlobID identifies the stored content of a message. Copies of a message share one BlobID.
type BlobID [16]byte

// String returns the ID in hexadecimal.
func (id BlobID) String() string { return hex.EncodeToString(id[:]) }

// CreationTime returns the time at which newID generated the ID.
func (id BlobID) CreationTime() time.Time {
	return time.UnixMilli(int64(binary.BigEndian.Uint64(id[:]) >> 16)).UTC()
}

// summaryPartition returns the K2V partition key of a blob's summary. Summaries are spread over 256
// partitions so that a large account does not create one large partition.
func summaryPartition(blob string) string { return "summary/" + blob[len(blob)-2:] }

// Summary is the immutable metadata of a message's content: its size, header, MIME structure and preview.
type Summary struct {
	Size    int64      `cbor:"1,keyasint"`
	Header  []byte     `cbor:"2,keyasint"` // includes the blank line; nil if over 32 KiB (read the message)
	Root    *mime.Part `cbor:"3,keyasint"` // MIME structure; shared, so it must not be modified
	Preview string     `cbor:"4,keyasint,omitempty"`
	// Key is the encryption key of the message's chunks, and ChunkEnds holds the end offset of each chunk in
	// the S3 object. Only the reads of a message use them.
	Key       []byte  `cbor:"5,keyasint"`
	ChunkEnds []int64 `cbor:"6,keyasint"`

	blob BlobID
}

// validate returns ErrDamaged if a decoded summary is inconsistent.
func (s *Summary) validate() error {
	hasAllChunks := int64(len(s.ChunkEnds)) == (s.Size+chunkSize-1)/chunkSize
	hasValidOffsets := slices.IsSorted(s.ChunkEnds) && (len(s.ChunkEnds) == 0 || s.ChunkEnds[0] >= 0)
	if s.Root == nil || len(s.Key) != keySize || !hasAllChunks || !hasValidOffsets {
		return fmt.Errorf("the summary of %v is %w", s.blob, ErrDamaged)
	}
	return nil
}

// chunkNonce returns the nonce for chunk i. A counter is safe because each message has its own key.
func chunkNonce(i int64) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, 4, nonceSize), uint64(i))
}

// storeBlob uploads a message's content to S3 and then writes its summary to K2V. The order matters because
// garbage collection finds summaries by listing the objects.
func (u *user) storeBlob(ctx context.Context, id BlobID, message []byte) error {
	s := &Summary{Size: int64(len(message)), Root: mime.Parse(message), Key: u.env.Secret(keySize)}
	if n := mime.HeaderSize(message); n <= summaryHeaderMax {
		s.Header = append([]byte{}, message[:n]...)
	}

	s.Preview = mime.Preview(message, s.Root)
	name, c := id.String(), u.config.Vault.Cipher(s.Key)
	// Without spare capacity, Seal would copy the whole buffer for each chunk.
	raw := make([]byte, 0, len(message)+(1+len(message)/chunkSize)*chunkOverheadMax)
	var packed []byte
	for chunk := range slices.Chunk(message, chunkSize) {
		packed = u.coders.appendCompressed(packed[:0], chunk)
		raw = c.Seal(raw, chunkNonce(int64(len(s.ChunkEnds))), packed, []byte(rawPrefix+name))
		s.ChunkEnds = append(s.ChunkEnds, int64(len(raw)))
	}

	waitPut := u.runAsync(ctx, func(ctx context.Context) error { return u.bucket.putObject(ctx, rawPrefix+name, raw) })
	sealed, err := u.encryptValue(ctx, "summary/"+name, s)
	if putErr := waitPut(); putErr != nil {
		return putErr
	} else if err == nil {
		_, err = u.bucket.withoutReserve().insertItem(ctx, summaryPartition(name), name, "", sealed)
	}
	return err
}

// listBlobs returns the blobs that have an object, oldest first.
func (b *bucketClient) listBlobs(ctx context.Context) (blobs []BlobID, err error) {
	objects, err := b.listMessageObjects(ctx)
	for _, name := range slices.Sorted(maps.Keys(objects)) {
		if id, err := hex.DecodeString(name); err == nil {
			blobs = append(blobs, BlobID(id))
		}
	}
	return blobs, err
}

// deleteBlobs deletes the summary and then the object of each blob. Only the object leads to the summary, so an
// interruption in the other order would leave the summary behind for good.
func (b *bucketClient) deleteBlobs(ctx context.Context, blobs []BlobID) error {
	return rt.Each(ctx, b.env, "mail objects", 16, len(blobs), func(ctx context.Context, i int) error {
		ctx, cancel := b.env.WithTimeout(ctx, 2*requestTimeout)
		defer cancel()
		name := blobs[i].String()
		summary := client.DeleteRange{PK: summaryPartition(name), Start: name, SingleItem: true}
		if _, err := b.k2v.DeleteBatch(ctx, []client.DeleteRange{summary}); err != nil {
			return err
		}
		return b.deleteObject(ctx, rawPrefix+name)
	})
}

// Summaries returns the summary of each blob, in order, or nil for a blob that no longer exists. Callers
// should request about 1,000 at a time.
//
// Cost: none for cached summaries, otherwise a read from the nearest replica, plus one round trip if that
// replica is missing a summary.
func (a *Account) Summaries(ctx context.Context, blobs []BlobID) ([]*Summary, error) {
	list := make([]*Summary, len(blobs))
	var missing []int
	now := a.env.Now()
	a.lock.Lock()
	for i, id := range blobs {
		list[i], _ = a.cache.get(cacheKey{account: a, blob: id}, now).(*Summary)
		if list[i] == nil {
			missing = append(missing, i)
		}
	}
	a.lock.Unlock()
	batchSize := a.env.BatchLimit("mail: summaries per request", summariesPerRequest)
	batches := slices.Collect(slices.Chunk(missing, batchSize))
	return list, rt.Each(ctx, a.env, "mail summaries", 10, len(batches),
		func(ctx context.Context, b int) error {
			return a.readSummaries(ctx, blobs, batches[b], list)
		})
}

// readSummary fetches the summary of a blob, even if it is cached. Errors: ErrNoMessage, ErrDamaged.
func (a *Account) readSummary(ctx context.Context, blob BlobID) (*Summary, error) {
	list := make([]*Summary, 1)
	if err := a.readSummaries(ctx, []BlobID{blob}, []int{0}, list); err != nil {
		return nil, err
	} else if list[0] == nil {
		return nil, fmt.Errorf("%w: the summary of %v is missing", ErrNoMessage, blob)
	}
	return list[0], nil
}

// readSummaries fetches the summary of blobs[i] into list[i] for each i in indexes, and caches it.
func (a *Account) readSummaries(ctx context.Context, blobs []BlobID, indexes []int, list []*Summary) error {
	searches := make([]client.Search, len(indexes))
	for n, i := range indexes {
		searches[n] = itemSearch(summaryPartition(blobs[i].String()), blobs[i].String())
	}

	values, err := a.bucket.readImmutable(ctx, searches)
	if err != nil {
		return err
	}
	if err := a.fetchContentKeys(ctx, values...); err != nil {
		return err
	}

	for n, i := range indexes {
		if values[n] == nil {
			continue
		}
		s, size, err := a.decryptSummary(ctx, blobs[i], values[n])
		if err != nil {
			return err
		}
		list[i] = s
		a.addToCache(cacheKey{account: a, blob: s.blob}, s, size)
	}
	return nil
}

// decryptSummary returns a stored summary, and about how many bytes it occupies. Errors: ErrDamaged, ErrUnsupported.
func (a *Account) decryptSummary(ctx context.Context, blob BlobID, sealed []byte) (s *Summary, size int, err error) {
	s, location := &Summary{blob: blob}, "summary/"+blob.String()
	plain, err := a.decryptBytes(ctx, location, sealed)
	if err == nil {
		err = decodeValue(location, plain, s)
	}
	if err == nil {
		err = s.validate()
	}
	return s, 640 + len(s.Header) + 8*(len(plain)-len(s.Header)), err // a decoded part is larger than its encoding
}

// ReadMessage writes a whole message to w, in writes of up to 256 KiB. It reads from a quorum, so success shows that
// the message is still stored. It sends a single request, because a node may serve the ends of a range from memory.
//
// Errors: ErrNoMessage, ErrDamaged, and any error from w.
func (a *Account) ReadMessage(ctx context.Context, s *Summary, w io.Writer) error {
	if s.Size == 0 {
		return nil
	}
	name, size := rawPrefix+s.blob.String(), s.ChunkEnds[len(s.ChunkEnds)-1]
	err := a.bucket.s3.GetRange(ctx, &s3client.Version{Key: name}, 0, size, func(body io.Reader) error {
		return a.decryptMessage(s, 0, s.Size, w, func(from, to int64) ([]byte, error) {
			raw := make([]byte, to-from)
			_, err := io.ReadFull(body, raw)
			return raw, err
		})
	})

	// A node that meets a lost block after it has sent the status can only close the connection. A request for a byte
	// of that block tells the reason.
	if err != nil && !isDamaged(err) && !errors.As(err, new(*s3client.Error)) {
		for _, end := range s.ChunkEnds {
			if _, cause := a.bucket.getObjectRange(ctx, name, end-1, 1); cause != nil {
				return translateNotFound(cause, name)
			}
		}
	}
	return translateNotFound(err, name)
}

// ReadListedMessage is like ReadMessage for n bytes, starting at offset, of a message that the caller's view of a
// mailbox lists. The range is truncated at the end of the message. It prefers the nearest replica, which may not know
// yet that the message has been deleted.
//
// Cost: no round trip to another zone, unless that replica lacks the message.
func (a *Account) ReadListedMessage(ctx context.Context, s *Summary, offset, n int64, w io.Writer) error {
	name := rawPrefix + s.blob.String()
	return a.decryptMessage(s, offset, n, w, func(from, to int64) ([]byte, error) {
		raw, err := a.bucket.getImmutableRange(ctx, name, from, to-from)
		return raw, translateNotFound(err, name)
	})
}

// translateNotFound converts the absence of the named object of a message to ErrNoMessage.
func translateNotFound(err error, name string) error {
	if s3client.IsNotFound(err) {
		return fmt.Errorf("%w: %s", ErrNoMessage, name)
	}
	return err
}

// decryptMessage implements ReadMessage. readRange returns the bytes of the message's object between two offsets.
func (s *server) decryptMessage(summary *Summary, offset, n int64, w io.Writer,
	readRange func(from, to int64) ([]byte, error)) error {
	end := offset + min(n, summary.Size-offset)
	name, c := rawPrefix+summary.blob.String(), s.config.Vault.Cipher(summary.Key)
	starts := append([]int64{0}, summary.ChunkEnds...)
	buffers := rt.Reuse[plainBuffers](s.coders.buffers)
	defer s.coders.buffers.Put(buffers)
	for offset < end {
		first := offset / chunkSize
		limit := min(first+chunksPerRequest, (end+chunkSize-1)/chunkSize)
		raw, err := readRange(starts[first], starts[limit])
		if err != nil {
			return err
		}

		for i := first; i < limit; i++ {
			chunk, err := s.coders.decryptAndDecompress(c, name, chunkNonce(i),
				raw[starts[i]-starts[first]:starts[i+1]-starts[first]], buffers)
			from, to := offset-i*chunkSize, min(end-i*chunkSize, chunkSize)
			if err == nil && int64(len(chunk)) < to {
				err = fmt.Errorf("%s is %w: chunk %d is truncated", name, ErrDamaged, i)
			}
			if err == nil {
				_, err = w.Write(chunk[from:to])
			}
			if err != nil {
				return err
			}
			offset += to - from
		}
	}
	return nil
}
