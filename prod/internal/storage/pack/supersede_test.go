package pack

import (
	"bytes"
	"testing"

	"granary/core/store/block"
)

// Writing a block again leaves its first record alone, so that it takes as long as writing a new one.
func TestRepeatedWriteDefersErasure(t *testing.T) {
	h, content := testHash(0), []byte("what another client has stored")
	want := map[block.Hash][]byte{h: content}
	for name, interrupt := range map[string]func(*fixture){
		"maintenance": func(*fixture) {},
		"restart":     (*fixture).restart,
		"crash":       (*fixture).crash,
	} {
		f := newFixture(t, Options{})
		f.write(h, content)
		f.maintain()
		f.write(h, content)
		f.write(h, content)
		if n := bytes.Count(f.rawBytes(), content); n != 3 {
			t.Errorf("%s: %d records after three writes, want 3", name, n)
		}
		f.expect(want)

		interrupt(f)
		f.maintain()
		if n := bytes.Count(f.rawBytes(), content); n != 1 {
			t.Errorf("%s: %d records remain, want 1", name, n)
		}
		f.expect(want)
	}
}

func TestDeferredErasureSparesLastIntactRecord(t *testing.T) {
	f := newFixture(t, Options{})
	h, content := testHash(0), testContent(1, 9000)
	f.write(h, content)
	f.write(h, content)
	newer := f.catalog.lookUp(h)[1]
	f.catalog.quarantineLive(h, newer)
	f.maintain()
	f.expect(map[block.Hash][]byte{h: content})
}
