package phrase

import "testing"

func TestFormats(t *testing.T) {
	for _, tt := range [][2]string{
		{Count(1, "node"), "1 node"},
		{Count(int64(0), "node"), "0 nodes"},
		{Size(999), "999 B"},
		{Size(1500), "1.5 KB"},
		{Size(999_960), "1.0 MB"},
		{JoinNames([]string{"a"}), "a"},
		{JoinNames([]string{"a", "b", "c"}), "a, b and c"},
		{QuoteForShell("/mnt/zürich-1"), "/mnt/zürich-1"},
		{QuoteForShell(""), "''"},
		{QuoteForShell("~/a b"), "'~/a b'"},
		{QuoteForShell("$it's"), `'$it'\''s'`},
	} {
		if got, want := tt[0], tt[1]; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
