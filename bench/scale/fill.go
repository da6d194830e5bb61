package scale

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/parallel"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
	"granary/prod/bolt"
	"granary/prod/sched"
)

// A template is an object written by a real PUT. All other objects in its bucket are copies of its rows under
// different keys, so they match what a node writes regardless of the storage format.

const (
	templateContent = "sixteen bytes..."
	// rowsPerObject counts the object row and its content row.
	rowsPerObject = 2
	// batchRows is how many rows one transaction writes.
	batchRows = 10_000
)

// templateRow is a stored row of a template object, which is copied to create more objects. Its database key
// is the concatenation of keyPrefix, the object key and keySuffix.
type templateRow struct{ keyPrefix, keySuffix, value []byte }

func templateKey(bucket string) string { return "template of " + bucket + "." }

// createTemplateObjects writes one object into each new bucket, stops the nodes, and reads the objects'
// stored rows so that they can be copied.
func (b *benchmark) createTemplateObjects(ctx context.Context) error {
	b.templates = map[string][]templateRow{}
	for _, s := range allSeries {
		b.templates[s.bucket] = nil
	}
	for bucket := range b.templates {
		if err := b.client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil {
			return err
		}
		if err := b.put(ctx, bucket, templateKey(bucket), []byte(templateContent)); err != nil {
			return err
		}
	}
	if err := b.c.Stop(ctx); err != nil {
		return err
	}
	return withMetadataStore(b.c.Nodes[0], func(s kv.Store) error { return s.View(b.readTemplateRows) })
}

func (b *benchmark) readTemplateRows(r kv.Reader) error {
	for bucket := range b.templates {
		var rows []templateRow
		r.Ascend([]byte{rowkey.First}, nil, func(key, value []byte) bool {
			if before, after, ok := bytes.Cut(bytes.Clone(key), []byte(templateKey(bucket))); ok {
				rows = append(rows, templateRow{before, after, bytes.Clone(value)})
			}
			return true
		})
		if len(rows) != rowsPerObject {
			return fmt.Errorf("the template of %s has %d rows, want %d", bucket, len(rows), rowsPerObject)
		}
		b.templates[bucket] = rows
	}
	return nil
}

func metadataPath(n *cluster.Node) string { return filepath.Join(n.DataDir, "metadata.db") }

// withMetadataStore opens the store of a stopped node for f.
func withMetadataStore(n *cluster.Node, f func(kv.Store) error) error {
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(time.Minute)
	opts := bolt.DefaultOptions()
	opts.Fsync = false // the node syncs the file when it starts
	store, err := bolt.Open(env, metadataPath(n), opts)
	if err != nil {
		return err
	}
	return errors.Join(f(store), store.Close())
}

// fillNodes writes rows directly into every node's store until it holds the given number of objects.
func (b *benchmark) fillNodes(ctx context.Context, objects int) error {
	if err := b.c.Stop(ctx); err != nil {
		return err
	}
	began := time.Now()
	err := parallel.Workers(clients, len(b.c.Nodes), func(i int) error {
		return withMetadataStore(b.c.Nodes[i], func(s kv.Store) error { return b.fillStore(ctx, s, objects) })
	})
	if err != nil {
		return err
	}
	if err := b.startNodes(ctx); err != nil {
		return err
	}
	file, err := os.Stat(metadataPath(b.c.Nodes[0]))
	if err != nil {
		return err
	}
	b.objects, b.peakMemory = objects, 0
	b.recordValue("rows of a node", float64(rowsPerObject*objects))
	b.recordValue("file of a node, MB", float64(file.Size())/1e6)
	b.recordValue("filling, s", time.Since(began).Seconds())
	return nil
}

// fillStore adds copies of the template rows to a node's metadata store until it holds the given number of
// objects. It drops the Merkle tree, so the node rebuilds it at its next start.
func (b *benchmark) fillStore(ctx context.Context, store kv.Store, objects int) error {
	for _, s := range allSeries {
		for _, r := range b.templates[s.bucket] {
			if err := r.writeCopies(ctx, store, s, b.objects/s.oneIn, objects/s.oneIn); err != nil {
				return err
			}
		}
	}
	return merkle.Drop(ctx, store)
}

// writeCopies stores a copy of the template row for each key of series s with an index in [first, end).
func (r templateRow) writeCopies(ctx context.Context, store kv.Store, s keySeries, first, end int) (err error) {
	for from := first; from < end && err == nil; from += batchRows {
		err = store.Update(ctx, func(w kv.Writer) error {
			key := bytes.Clone(r.keyPrefix)
			for i := from; i < min(from+batchRows, end); i++ {
				key = append(append(key[:len(r.keyPrefix)], s.key(i)...), r.keySuffix...)
				w.Put(key, r.value)
			}
			return nil
		})
	}
	return err
}

// startNodes starts the nodes and waits until they have rebuilt their Merkle trees and are ready.
func (b *benchmark) startNodes(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	err := parallel.Workers(clients, len(b.c.Nodes), func(i int) error {
		n := b.c.Nodes[i]
		if err := n.Start(); err != nil {
			return err
		}
		return cluster.Poll(ctx, time.Second, func() error {
			if !n.Running() {
				cancel()
				return fmt.Errorf("%s has exited:\n%s", n.Name, n.LogTail(10))
			}
			return n.CheckReady(ctx)
		})
	})
	if err != nil {
		return err
	}
	return b.c.WaitConnected(ctx)
}
