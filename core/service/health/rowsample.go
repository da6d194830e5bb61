package health

import (
	"context"
	"math"

	"granary/core/lib/kv"
	"granary/core/store/object/model"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// sampledTables lists the tables whose rows move with their partitions, and the number of rows that an estimate reads
// of each. K2V items get fewer than objects, because their rows contain the values. The others vary little in size.
var sampledTables = []struct {
	id      replica.TableID
	rowsMax int64
}{
	{replica.Object, 2048},
	{replica.Version, 2048},
	{replica.K2VItem, 256},
	{replica.K2VIndex, 16},
	{replica.Upload, 16},
	{replica.BlockRef, 16},
}

// samplePointsMax limits the places, and thus the disk seeks, at which one group of rows is sampled.
const samplePointsMax = 64

// rowGroup stands for the rows of one table under one hash prefix, such as the objects of a bucket.
type rowGroup struct {
	start []byte
	rows  int64
}

// rowSample is the number and the total size of some rows.
type rowSample struct{ rows, bytes int64 }

// estimateRowBytes estimates the size of the local rows in each partition. The Merkle tree has their exact number, and
// a sample supplies their mean size.
//
// Errors: the context's error.
// Cost: a digest for each table and hash prefix in use, and the rows that sampledTables allows.
// Source: DESIGN.md, "The size of rows".
func estimateRowBytes(ctx context.Context, view merkle.View, partitions int) ([]uint64, error) {
	groups := map[replica.TableID][]rowGroup{}
	view.AscendGroups(func(start []byte, d merkle.Digest) {
		id := replica.TableID(rowkey.Table(start))
		groups[id] = append(groups[id], rowGroup{start, d.Rows})
	})

	sizes := make([]uint64, partitions)
	for _, table := range sampledTables {
		samples, total, err := sampleTable(ctx, view, groups[table.id], table.rowsMax)
		if err != nil {
			return nil, err
		}
		for i, group := range groups[table.id] {
			sample := samples[i]
			if sample.rows == 0 {
				sample = total
			}
			partition := int(rowkey.Prefix(group.start)) * partitions / (math.MaxUint16 + 1)
			sizes[partition] += uint64(max(0, mulDiv(sample.bytes, group.rows, max(1, sample.rows))))
		}
	}
	return sizes, nil
}

// sampleTable reads up to rowsMax rows, which it divides among the groups in proportion to their rows. It returns the
// sample of each group, which may be empty for a small one, and their sum.
func sampleTable(ctx context.Context, view merkle.View, groups []rowGroup, rowsMax int64) (samples []rowSample,
	total rowSample, err error) {
	var tableRows int64
	for _, group := range groups {
		tableRows += group.rows
	}
	stride := tableRows/rowsMax + 1

	var passed int64
	for _, group := range groups {
		if err := ctx.Err(); err != nil {
			return nil, rowSample{}, err
		}
		sample := sampleGroup(view, group, (passed+group.rows)/stride-passed/stride)
		samples = append(samples, sample)
		total.rows += sample.rows
		total.bytes += sample.bytes
		passed += group.rows
	}
	return samples, total, nil
}

// sampleGroup reads up to count rows of a group. Neighboring keys tend to have similar sizes, so it reads short runs
// that begin where Merkle ranges do. Those keys are chosen by their hashes, and are therefore a uniform sample.
func sampleGroup(view merkle.View, group rowGroup, count int64) (sample rowSample) {
	if count <= 0 {
		return sample
	}
	all := rowkey.Range{Lo: group.start, Hi: kv.PrefixEnd(group.start)}
	view.ListMax = count
	starts := append([][]byte{all.Lo}, view.Split(all, group.rows)...)

	points := min(int64(len(starts)), count, samplePointsMax)
	for i := range points {
		remaining := count / points
		start := starts[(2*i+1)*int64(len(starts))/(2*points)]
		view.Ascend(start, all.Hi, func(key, stored []byte) bool {
			sample.rows++
			sample.bytes += estimateSizeWithContent(view, key, stored)
			remaining--
			return remaining > 0
		})
	}
	return sample
}

// estimateSizeWithContent returns the size of a row, and of the inline content or the block list that moves with it.
func estimateSizeWithContent(view merkle.View, key, stored []byte) int64 {
	size := replica.RowCharge(len(key), len(stored))
	if id := replica.TableID(rowkey.Table(key)); id != replica.Object && id != replica.Version {
		return size
	}

	const objectBytesPerListByte = 1 << 15 // a hash of 32 bytes for each block of 1 MiB
	content := view.Hash(key, stored).Usage.Bytes
	if content == 0 {
		return size
	}
	if content > model.InlineMax {
		content /= objectBytesPerListByte
	}
	return size + replica.RowCharge(len(key), int(content))
}
