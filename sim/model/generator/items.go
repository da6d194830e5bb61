package generator

import (
	"time"

	"granary/sim/model"
)

// SortKeys returns the sort keys of the items under each partition key, in order.
func SortKeys() []string { return []string{"a", "b", lockSortKey} }

// lockSortKey is that of an item which is used as a lock: most of its writes are conditional.
const lockSortKey = "lock"

// item returns the key of an item. Each folder has a partition key of its own.
func (l *lane) item() string { return "k2v-" + l.key() }

// drawToken selects one of the tokens that have been returned, or none.
func (l *lane) drawToken() int { return pick(l.generator, 0, l.drawRank()) }

func readItem(l *lane)   { l.emit(Step{Kind: model.ReadItem, Key: l.item()}) }
func insertItem(l *lane) { l.emit(Step{Kind: model.InsertItem, Key: l.item(), Token: l.drawToken()}) }
func deleteItem(l *lane) { l.emit(Step{Kind: model.DeleteItem, Key: l.item(), Token: l.drawToken()}) }

// mergeItem reads an item, and replaces its values.
func mergeItem(l *lane) {
	key := l.item()
	l.emit(Step{Kind: model.ReadItem, Key: key})
	l.emit(Step{Kind: pick(l.generator, model.InsertItem, model.InsertItem, model.DeleteItem), Key: key, Token: 1})
}

// writeItemTwice makes two clients write one item at once.
func writeItemTwice(l *lane) {
	key := l.item()
	write := func(l *lane) { l.emit(Step{Kind: model.InsertItem, Key: key, Token: l.drawToken()}) }
	write(l)
	l.race(write)
}

func writeItemIf(l *lane) {
	lock := "k2v-" + l.folder + "/" + lockSortKey
	s := Step{Kind: model.InsertItem, Key: pick(l.generator, l.item(), lock), Match: l.drawCondition()}
	if l.oneIn(4) {
		l.emit(Step{Kind: model.ReadItem, Key: s.Key})
	}
	if s.Match != IfAbsent && l.oneIn(3) {
		s.Kind = model.DeleteItem
	}
	l.emit(s)
}

// onRange returns a step for the items from one sort key to the end of its partition key.
func (l *lane) onRange(kind model.Kind) Step { return Step{Kind: kind, Key: l.item()} }

func insertBatch(l *lane) {
	s := l.onRange(model.InsertBatch)
	s.Token = l.drawToken()
	l.emit(s)
}

func readBatch(l *lane) {
	s := l.onRange(model.ReadBatch)
	s.Page, s.Reverse = l.IntN(3), l.oneIn(3)
	l.emit(s)
}

func deleteBatch(l *lane) { l.emit(l.onRange(model.DeleteBatch)) }

func pollItem(l *lane) {
	wait := time.Duration(1+l.IntN(5)) * time.Second
	l.emit(Step{Kind: model.PollItem, Key: l.item(), Token: l.drawRank(), Wait: wait})
}

func pollRange(l *lane) {
	s := l.onRange(model.PollRange)
	s.Wait = time.Duration(l.IntN(6)) * time.Second
	l.emit(s)
}
