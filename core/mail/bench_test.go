package mail

import (
	"math/rand/v2"
	"testing"
)

// large returns a checkpoint of 100,000 messages.
func large() *checkpoint {
	v, random := &View{UIDNext: 100_001, HighestModSeq: 1 << 50}, rand.NewChaCha8([32]byte{})
	var messages []Message
	for uid := range UID(100_000) {
		m := Message{UID: uid + 1, Size: 16 << 10, ModSeq: 1 << 49, Flags: Seen}
		random.Read(m.Blob[6:])
		messages = append(messages, m)
	}
	v.Messages = NewMessageList(messages)
	v.computeTotals()
	return newCheckpoint(1, v, nil)
}

// BenchmarkStore is a change of 10,000 messages in a large mailbox.
func BenchmarkStore(b *testing.B) {
	base := large()
	t := logTail{{
		Stamp: 1<<50 + 1,
		record: logRecord{
			Changed: UIDSet{{First: 1, Last: 10_000}},
			Op:      AddFlags,
			Flags:   Flagged,
		},
	}}
	for b.Loop() {
		t.applyTo(base.view)
	}
}

// BenchmarkLoad decodes the checkpoint of a large mailbox.
func BenchmarkLoad(b *testing.B) {
	data, _ := large().marshal()
	for b.Loop() {
		if _, err := decodeCheckpoint(1, data); err != nil {
			b.Fatal(err)
		}
	}
}
