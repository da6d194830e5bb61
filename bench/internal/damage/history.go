//go:build linux

package damage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/content"
	"granary/bench/parallel"
)

// The buckets of a template. Tests write only to the last one.
const (
	plainBucket     = "plain"
	versionedBucket = "versioned"
	probeBucket     = "probes"
)

// Object sizes that are stored in the metadata file, in a value file, and in a block.
const (
	tinySize  = 100
	valueSize = 3 << 10
	blockSize = 33 << 10
)

// objectName has the form BUCKET/KEY.
type objectName string

func (n objectName) split() (bucket, key string) {
	bucket, key, _ = strings.Cut(string(n), "/")
	return bucket, key
}

// write is an acknowledged PUT, or a DELETE if its content is zero.
type write struct {
	name    objectName
	content content.Content
}

// generations holds the writes of every template, in order. Snapshots and images are taken between the
// generations.
var generations = func() (all [6][]write) {
	id := uint64(0)
	for g := range all {
		add := func(bucket, key string, size int64) {
			id++
			all[g] = append(all[g], write{objectName(bucket + "/" + key), content.Content{ID: id, Size: size}})
		}
		if g == 0 {
			for i := range 16 {
				add(plainBucket, fmt.Sprint("old-", i), tinySize)
			}
		}
		add(plainBucket, fmt.Sprint("tiny-", g), tinySize)
		add(plainBucket, fmt.Sprint("value-", g), valueSize)
		for i, packed := range []bool{false, true, true} {
			id = nextBlockID(id, packed) - 1
			add(plainBucket, fmt.Sprint("block-", g, "-", i), blockSize)
		}
		add(versionedBucket, fmt.Sprint("value-", g%2), valueSize)
		add(plainBucket, fmt.Sprint("old-", g), tinySize)
		all[g] = append(all[g], write{name: objectName(fmt.Sprint(plainBucket, "/old-", 15-g))})
	}
	return all
}()

// nextBlockID returns the next ID whose content of blockSize bytes is stored in a pack, or else in a block file.
func nextBlockID(id uint64, packed bool) uint64 {
	for id++; isPacked(content.Content{ID: id, Size: blockSize}) != packed; {
		id++
	}
	return id
}

var history = slices.Concat(generations[:]...)

// objects maps names to their content. An absent or deleted object has the zero content.
type objects map[objectName]content.Content

// stateAfter returns the objects after some writes. It has an entry for every name in the history.
func stateAfter(writes []write) objects {
	state := objects{}
	for _, w := range history {
		state[w.name] = content.Content{}
	}
	for _, w := range writes {
		state[w.name] = w.content
	}
	return state
}

// acknowledged is the state after all writes.
var acknowledged = stateAfter(history)

// current returns the objects that exist with their last acknowledged content.
func (o objects) current() objects {
	current := maps.Clone(o)
	maps.DeleteFunc(current, func(name objectName, c content.Content) bool {
		return c.Size == 0 || c != acknowledged[name]
	})
	return current
}

// notIn returns the sorted names of the objects that other lacks, or has with another content.
func (o objects) notIn(other objects) (names []objectName) {
	for name, c := range o {
		if found, ok := other[name]; !ok || found != c {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// isPastState reports whether the objects are exactly those at some point of the history.
func (o objects) isPastState() bool {
	for n := range len(history) + 1 {
		if maps.Equal(o, stateAfter(history[:n])) {
			return true
		}
	}
	return false
}

func wasWritten(name objectName, c content.Content) bool {
	return slices.Contains(history, write{name, c})
}

func describeNames(names []objectName) string {
	return fmt.Sprintf("%d objects, such as %v", len(names), names[:min(len(names), 3)])
}

// requestTimeout limits a request to a node.
const requestTimeout = 30 * time.Second

func (w write) send(ctx context.Context, client *minio.Core) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	bucket, key := w.name.split()
	if w.content.Size == 0 {
		return client.RemoveObject(ctx, bucket, key, minio.RemoveObjectOptions{})
	}
	_, err := client.PutObject(ctx, bucket, key, w.content.Reader(), w.content.Size, "", "",
		minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

// reading is the result of reading every object of the history through one node.
type reading struct {
	answers objects // the contents that were returned, and zero for 404
	errors  map[objectName]error
}

// readObjects returns an error only if a node has returned bytes that were never written under their name.
func readObjects(ctx context.Context, client *minio.Core) (reading, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r := reading{answers: objects{}, errors: map[objectName]error{}}
	names := slices.Sorted(maps.Keys(acknowledged))
	var mu sync.Mutex
	err := parallel.Workers(8, len(names), func(i int) error {
		c, err := readObject(ctx, client, names[i])
		mu.Lock()
		defer mu.Unlock()
		switch {
		case errors.Is(err, content.ErrCorrupt), err == nil && c.Size > 0 && !wasWritten(names[i], c):
			return fmt.Errorf("a GET of %s returned wrong bytes", names[i])
		case err != nil:
			r.errors[names[i]] = err
		default:
			r.answers[names[i]] = c
		}
		return nil
	})
	return r, err
}

func readObject(ctx context.Context, client *minio.Core, name objectName) (content.Content, error) {
	bucket, key := name.split()
	body, _, _, err := client.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).StatusCode == http.StatusNotFound {
		return content.Content{}, nil
	}
	if err != nil {
		return content.Content{}, err
	}
	defer body.Close()
	return content.ReadAndVerify(body)
}

// firstError returns the error of the first object that could not be read, or nil.
func (r reading) firstError() error {
	if len(r.errors) == 0 {
		return nil
	}
	name := slices.Min(slices.Collect(maps.Keys(r.errors)))
	return fmt.Errorf("GET %s: %w", name, r.errors[name])
}
