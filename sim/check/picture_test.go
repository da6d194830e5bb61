package check

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Each checker that uses porcupine gives every violated key a page, with the operations of its own model.
func TestEveryViolatedKeyIsPictured(t *testing.T) {
	h := &History{}
	for i, key := range []string{"a", "b"} {
		for _, op := range []Op{{Kind: Put, Value: ValueID(i + 1), ETag: key, Condition: WasAbsent},
			{Kind: Get, Absent: true}} {
			op.Key, op.Level = key, Monotonic
			h.End(0, h.Begin(0, op), OK)
		}
	}
	regular, _ := CrossCheck(h, 0)
	monotonic, _, _ := MonotonicReads(h, 0)
	atomic, _, _ := Linearizable(h, 0)
	conditional, _ := ConditionalWrites(h, 0)

	t.Setenv("TMPDIR", t.TempDir())
	for want, violations := range map[string][]Violation{
		"put #2 v2 called": regular.Violations,
		"read #3: absence": monotonic,
		"put #2 v2":        atomic,
		"put b if absent":  conditional,
	} {
		_, dir, _ := strings.Cut(strings.TrimSpace(SavePictures(violations...)), ": ")
		page, err := os.ReadFile(filepath.Join(dir, "history-2.html"))
		if err != nil || !strings.Contains(string(page), want) {
			t.Errorf("%v: the second picture lacks %q: %v", violations, want, err)
		}
	}
	if line := SavePictures(Violation{Kind: Leaked}); line != "" {
		t.Errorf("a violation without a picture: %s", line)
	}
}
