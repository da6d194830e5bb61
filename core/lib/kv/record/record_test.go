package record_test

import (
	"errors"
	"testing"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/record"
)

var (
	errOdd  = errors.New("odd")
	counter = record.Declare("counter", codec.Register(0xf0, 1, "counter"), func(n int) error {
		if n%2 == 1 {
			return errOdd
		}
		return nil
	})
)

// oneValue is a store with a single key.
type oneValue struct {
	kv.Writer
	stored []byte
}

func (s *oneValue) Get([]byte) []byte   { return s.stored }
func (s *oneValue) Put(_, value []byte) { s.stored = value }

func TestAbsentIntactAndDamaged(t *testing.T) {
	s := &oneValue{}
	if n, exists, err := counter.Get(s); n != 0 || exists || err != nil {
		t.Errorf("absent: %d, %t, %v", n, exists, err)
	}
	if err := counter.Put(s, 7); err != nil {
		t.Fatal(err)
	}
	if n, exists, err := counter.Get(s); n != 7 || !exists || err != nil {
		t.Errorf("intact: %d, %t, %v", n, exists, err)
	}
	if known, err := record.Check(counter.Key, s.stored); !known || !errors.Is(err, errOdd) {
		t.Errorf("check of an invalid value: %t, %v", known, err)
	}
	if known, _ := record.Check([]byte("counter2"), s.stored); known {
		t.Error("a longer key is known")
	}

	s.stored[2] ^= 1
	if n, exists, err := counter.Get(s); n != 0 || !exists || !errors.Is(err, codec.ErrCorrupt) {
		t.Errorf("damaged: %d, %t, %v", n, exists, err)
	}
	if known, err := record.Check(counter.Key, s.stored); !known || !errors.Is(err, codec.ErrCorrupt) {
		t.Errorf("check of a damaged value: %t, %v", known, err)
	}
}
