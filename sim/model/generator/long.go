package generator

import (
	"fmt"
	"time"

	"granary/sim/model"
)

// longActions write a large object, and send one request for it that can last for much of the span.
var longActions = []action{stallPut, stallPut, stallPart, stallGet, copyLarge, moveLarge, moveLarge}

// drawLongRequest adds a lane with one of longActions and a folder of its own. It starts early in the span.
func (g *generator) drawLongRequest(index int, b *bucket) {
	l := &lane{
		generator: g,
		index:     index,
		bucket:    b,
		folder:    fmt.Sprint("long", index),
		oneKey:    true,
		blocks:    true,
		retries:   g.oneIn(4),
	}
	first := len(g.steps)
	if b.place && g.oneIn(3) {
		restoreLarge(l)
	} else {
		pick(g, longActions...)(l)
	}
	g.steps[first].Pause = l.drawStall() / 2
}

// drawLargeSize returns a size that fills several segments of a block list under most tiny limits.
func (l *lane) drawLargeSize() int {
	return (4+l.IntN(12))*l.BlockSize + pick(l.generator, 0, l.IntN(l.BlockSize))
}

func (l *lane) drawStall() time.Duration { return time.Duration(1 + l.Int64N(int64(l.Span+1))) }

// writeLarge writes an object with many blocks or many parts.
func writeLarge(l *lane) {
	if l.oneIn(2) {
		l.emit(Step{Kind: model.PutObject, Key: l.key(), Size: l.drawLargeSize()})
		return
	}
	l.emit(Step{Kind: model.CreateUpload, Key: l.key()})
	parts := 3 + l.IntN(6)
	for number := 1; number <= parts; number++ {
		l.emit(Step{
			Kind:   model.UploadPart,
			Key:    l.key(),
			Upload: 1,
			Part:   number,
			Size:   l.PartSizeMin + l.IntN(l.BlockSize),
		})
	}
	l.emit(Step{Kind: model.CompleteUpload, Key: l.key(), Upload: 1, Part: parts})
}

// stallPut replaces an object, which must survive if the upload fails.
func stallPut(l *lane) {
	put(l)
	l.emit(Step{
		Kind:  model.PutObject,
		Key:   l.key(),
		Size:  l.drawLargeSize(),
		Stall: l.drawStall(),
		Match: pick(l.generator, 0, 0, 1),
	})
}

func stallPart(l *lane) {
	stall := l.drawStall()
	l.emit(Step{Kind: model.CreateUpload, Key: l.key()})
	l.emit(Step{Kind: model.UploadPart, Key: l.key(), Upload: 1, Part: 1, Size: l.drawLargeSize(), Stall: stall})

	// A lane does not wait for a step that stalls.
	l.emit(Step{Kind: model.CompleteUpload, Key: l.key(), Upload: 1, Part: 1, Pause: stall + 2*time.Second})
}

// stallGet downloads an object, which often becomes garbage meanwhile.
func stallGet(l *lane) {
	writeLarge(l)
	stall := l.drawStall()
	l.emit(Step{Kind: model.GetObject, Key: l.key(), Stall: stall})
	if l.oneIn(2) {
		l.emit(Step{Kind: model.PutObject, Key: l.key(), Size: l.drawSize(), Pause: stall / 8})
	}
}

// copyLarge copies an object. A client cannot slow down a copy, a move or a restoration, so the cluster has to.
func copyLarge(l *lane) {
	writeLarge(l)
	source, target := l.keys()
	l.emit(Step{Kind: model.CopyObject, Key: target, Source: source, Match: pick(l.generator, 0, 0, IfAbsent)})
}

func moveLarge(l *lane) {
	writeLarge(l)
	source, target := l.keys()
	l.emit(Step{Kind: model.MoveObject, Key: target, Source: source, Match: pick(l.generator, 0, 0, IfAbsent)})
}

func restoreLarge(l *lane) {
	writeLarge(l)
	put(l)
	l.emit(Step{Kind: model.RestoreFromTrash, Key: l.key(), Version: 2})
}

// drawMultipartMove adds a lane that moves a large object as the AWS CLI does, at any time in the span. The new object
// shares the blocks of its source, which is often deleted while the part is being copied.
func (g *generator) drawMultipartMove(index int, b *bucket) {
	l := &lane{
		generator: g,
		index:     index,
		bucket:    b,
		folder:    fmt.Sprint("parts", index),
		oneKey:    true,
		retries:   g.oneIn(4),
	}
	source, target := l.keys()
	l.emit(Step{Kind: model.PutObject, Key: source, Size: l.drawLargeSize(), Pause: l.drawStall() / 2})
	l.emit(Step{Kind: model.CreateUpload, Key: target, Pause: l.drawStall() / 2})
	l.emit(Step{Kind: model.UploadPartCopy, Key: target, Upload: 1, Part: 1, Source: source})

	// In a versioned bucket, only a deletion by ID frees the blocks.
	deleteSource := func(l *lane) { l.emit(Step{Kind: model.DeleteObject, Key: source, Version: l.IntN(2)}) }
	if l.oneIn(2) {
		l.race(deleteSource)
	}
	l.emit(Step{Kind: model.CompleteUpload, Key: target, Upload: 1, Part: 1})
	deleteSource(l)
}
