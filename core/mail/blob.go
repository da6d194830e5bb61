package mail

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"slices"

	"granary/core/api/k2v/client"
	"granary/core/mail/mime"
	"granary/core/rt"
	s3client "granary/core/s3/client"
)

const (
	// chunkSize is how much of a message is compressed and encrypted together.
	chunkSize = 256 << 10
	// chunksAtOnce is how many chunks one request reads.
	chunksAtOnce = 8
	// headerMax bounds the header in a summary, and cacheMax the summaries in a server's memory, in bytes.
	headerMax = 32 << 10
	cacheMax  = 64 << 20
	rawPrefix = "raw/"
)

// BlobID names the bytes of a message. Copies of a message have the same one.
type BlobID [16]byte

// String returns the id in hexadecimal digits.
func (id BlobID) String() string { return hex.EncodeToString(id[:]) }

// summaryPartition spreads the summaries, so that a large account is no large partition.
func summaryPartition(blob string) string { return "summary/" + blob[len(blob)-2:] }

// Summary describes the bytes of a message.
type Summary struct {
	Size    int64      `cbor:"1,keyasint"`
	Header  []byte     `cbor:"2,keyasint"` // with its empty line; nil beyond 32 KiB: Read has it
	Root    *mime.Part `cbor:"3,keyasint"` // shared: do not change it
	Preview string     `cbor:"4,keyasint,omitempty"`
	// Key encrypts the chunks of the message, and Ends says where each ends in the object. They are for Read.
	Key  []byte  `cbor:"5,keyasint"`
	Ends []int64 `cbor:"6,keyasint"`

	blob BlobID
}

// chunkNonce returns the nonce of a chunk. Each message has a key of its own.
func chunkNonce(i int64) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, 4, nonceSize), uint64(i))
}

// storeBlob stores a message, and then its summary. The sweep finds both by the object.
func (u *user) storeBlob(ctx context.Context, id BlobID, message []byte) error {
	s := &Summary{Size: int64(len(message)), Root: mime.Parse(message), Key: u.env.Secret(keySize)}
	if n := mime.HeaderSize(message); n <= headerMax {
		s.Header = append([]byte{}, message[:n]...)
	}
	s.Preview = mime.Preview(message, s.Root)
	name, c := id.String(), u.config.Vault.Cipher(s.Key)
	var raw []byte
	for chunk := range slices.Chunk(message, chunkSize) {
		raw = c.Seal(raw, chunkNonce(int64(len(s.Ends))), u.compress(chunk), []byte(rawPrefix+name))
		s.Ends = append(s.Ends, int64(len(raw)))
	}
	stored := u.start(ctx, func(ctx context.Context) error { return u.put(ctx, rawPrefix+name, raw) })
	sealed, err := u.sealValue(ctx, "summary/"+name, s)
	if failed := stored(); failed != nil {
		return failed
	} else if err == nil {
		_, err = u.insert(ctx, summaryPartition(name), name, "", sealed)
	}
	return err
}

// Summaries returns the summaries of blobs, in their order; nil for one that is gone. Ask for about 1,000 at
// a time. Cost: a read of the nearest replica; one round trip if that lacks one; nothing if they are cached.
func (a *Account) Summaries(ctx context.Context, blobs []BlobID) ([]*Summary, error) {
	list := make([]*Summary, len(blobs))
	var missing []int
	a.lock.Lock()
	for i, id := range blobs {
		if list[i] = a.summaries[id]; list[i] == nil {
			missing = append(missing, i)
		}
	}
	a.lock.Unlock()
	batches := slices.Collect(slices.Chunk(missing, 100))
	return list, rt.Each(ctx, a.env, "mail summaries", 10, len(batches),
		func(ctx context.Context, b int) error {
			return a.readSummaries(ctx, blobs, batches[b], list)
		})
}

// readSummaries sets list[i] to the summary of blobs[i], for some i.
func (a *Account) readSummaries(ctx context.Context, blobs []BlobID, some []int, list []*Summary) error {
	searches := make([]client.Search, len(some))
	for n, i := range some {
		searches[n] = single(summaryPartition(blobs[i].String()), blobs[i].String())
	}
	values, err := a.immutable(ctx, searches)
	if err != nil {
		return err
	}
	if err := a.fetchKeys(ctx, values...); err != nil {
		return err
	}
	for n, i := range some {
		if values[n] == nil {
			continue
		}
		s, place := &Summary{blob: blobs[i]}, "summary/"+blobs[i].String()
		plain, err := a.open(ctx, place, values[n])
		if err == nil {
			err = decode(place, plain, s)
		}
		if err != nil {
			return err
		} else if s.Root == nil || len(s.Key) != keySize || !slices.IsSorted(s.Ends) ||
			int64(len(s.Ends)) != (s.Size+chunkSize-1)/chunkSize {
			return fmt.Errorf("the summary of %v is %w", s.blob, ErrDamaged)
		}
		list[i] = s
		a.cache(s, 512+len(s.Header)+8*(len(plain)-len(s.Header))) // a part takes more room than its code
	}
	return nil
}

// cache keeps a summary of about size bytes. If the server has too many, the account with the most loses its.
func (a *Account) cache(s *Summary, size int) {
	a.lock.Lock()
	defer a.lock.Unlock()
	if a.account != a || a.summaries[s.blob] != nil {
		return
	}
	a.summaries[s.blob] = s
	a.summaryBytes += size
	if a.cached += size; a.cached <= cacheMax {
		return
	}
	largest := a
	for _, name := range slices.Sorted(maps.Keys(a.users)) {
		if other := a.users[name].account; other != nil && other.summaryBytes > largest.summaryBytes {
			largest = other
		}
	}
	largest.dropSummaries()
}

// dropSummaries empties the account's cache. The caller holds the lock.
func (a *Account) dropSummaries() {
	a.cached -= a.summaryBytes
	a.summaries, a.summaryBytes = map[BlobID]*Summary{}, 0
}

// Read writes n bytes of a message, from an offset on, in pieces of up to 256 KiB. The range is cut at the
// end of the message. Errors: ErrNoMessage, ErrDamaged, those of w.
func (a *Account) Read(ctx context.Context, s *Summary, offset, n int64, w io.Writer) error {
	end := offset + min(n, s.Size-offset)
	name, c := rawPrefix+s.blob.String(), a.config.Vault.Cipher(s.Key)
	starts := append([]int64{0}, s.Ends...)
	for offset < end {
		first := offset / chunkSize
		beyond := min(first+chunksAtOnce, (end+chunkSize-1)/chunkSize)
		raw, err := a.get(ctx, name, starts[first], starts[beyond]-starts[first])
		if s3client.Absent(err) {
			return fmt.Errorf("%w: %s", ErrNoMessage, name)
		} else if err != nil {
			return err
		}
		for i := first; i < beyond; i++ {
			chunk, err := a.decrypt(c, name, chunkNonce(i),
				raw[starts[i]-starts[first]:starts[i+1]-starts[first]])
			from, to := offset-i*chunkSize, min(end-i*chunkSize, chunkSize)
			if err == nil && int64(len(chunk)) < to {
				err = fmt.Errorf("%s is %w: chunk %d is short", name, ErrDamaged, i)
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
