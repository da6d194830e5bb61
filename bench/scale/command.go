// Package scale implements "bench scale", which measures how three real nodes behave as the number of objects
// grows: request latency, start-up after a kill, resync, and memory. It then measures a multipart upload of
// 10,000 parts. It prints Markdown, and fails if a node uses too much memory.
//
//	go run ./bench scale -objects 50000,500000,5000000
//
// Between measurements it stops the nodes and writes rows directly into their stores in sorted batches, which
// is much cheaper than PUT requests. A million objects need 2 GB of disk space.
//
// This package is not public API, and may change at any time.
package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/harness"
	"granary/bench/report"
)

// memoryMax is the limit on a node's memory excluding mapped files, in bytes.
const memoryMax = 64e6

// benchmark holds the cluster and results of one run.
type benchmark struct {
	c          *cluster.Cluster
	client     *minio.Core              // client of the first node
	templates  map[string][]templateRow // by bucket
	objects    int                      // number of objects that fillNodes has written
	peakMemory int64                    // highest memory of any node since the last fill, excluding mapped files
	lines      [][]string               // table rows: a name, followed by one value per object count
}

// Main runs the scale subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	o := cluster.Options{Env: []string{"GOGC="}} // leave garbage collection at the node's own default
	h.GranaryFlag(&o.Binary)
	objects := h.Flags.String("objects", "50000,500000,5000000", "numbers of objects; each has two rows")
	parts := h.Flags.Bool("parts", true, "measure an upload of 10,000 parts at the end")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	sizes, err := parseObjectCounts(*objects)
	if err != nil {
		return err
	}
	o.Folder = h.Dir
	b := &benchmark{}
	if b.c, err = cluster.StartThreeNodes(ctx, o); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.c.Close()) }()
	return b.measureAll(ctx, sizes, *parts)
}

// parseObjectCounts parses a comma-separated list of ascending object counts.
func parseObjectCounts(text string) (sizes []int, err error) {
	last := 0
	for word := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(word)
		if err != nil || n <= last || n%objectCountUnit != 0 {
			return nil, fmt.Errorf("-objects %s: want ascending multiples of %d", text, objectCountUnit)
		}
		sizes, last = append(sizes, n), n
	}
	return sizes, nil
}

// measureAll measures the cluster at each object count and prints the tables.
func (b *benchmark) measureAll(ctx context.Context, sizes []int, parts bool) (err error) {
	if b.client, err = b.c.S3Client(0); err != nil {
		return err
	}
	if err := b.createTemplateObjects(ctx); err != nil {
		return err
	}
	head, most := []string{"objects"}, int64(0)
	for _, n := range sizes {
		if err := b.fillNodes(ctx, n); err != nil {
			return fmt.Errorf("fill with %d objects: %w", n, err)
		}
		if err := b.measureAtObjectCount(ctx); err != nil {
			return fmt.Errorf("with %d objects: %w", n, err)
		}
		head, most = append(head, strconv.Itoa(n)), max(most, b.peakMemory)
	}
	fmt.Println(report.MarkdownTable(head, b.lines))
	if parts {
		b.lines = nil
		if err := b.measureMultipart(ctx); err != nil {
			return err
		}
		fmt.Println(report.MarkdownTable([]string{"an upload of 10,000 parts", ""}, b.lines))
	}
	if most > memoryMax {
		return fmt.Errorf("a node had %d bytes beside mapped files, want at most %.0f", most, memoryMax)
	}
	return nil
}

// recordValue appends a value to the named table row and prints it as progress.
func (b *benchmark) recordValue(name string, value float64) {
	text := report.FormatNumber(value)
	fmt.Fprintf(os.Stderr, "%d objects: %s: %s\n", b.objects, name, text)
	for i, line := range b.lines {
		if line[0] == name {
			b.lines[i] = append(line, text)
			return
		}
	}
	b.lines = append(b.lines, []string{name, text})
}
