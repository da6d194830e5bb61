package mime

import (
	"slices"
	"strings"
	"testing"
)

// checkHeaderKeys compares the keys of a header with the results of parsing and searching the header itself.
func checkHeaderKeys(t *testing.T, header []byte) {
	keys := NewHeaderKeys(header, true)
	var sortKeys []string
	for position := SubjectKey; position < firstTextKey; position++ {
		sortKeys = append(sortKeys, keys.SortKey(position))
	}
	wantKeys := parseSortKeys(header)[SubjectKey:]
	if len(keys) > 12<<10 || !keys.IsComplete() || !slices.Equal(sortKeys, wantKeys) {
		t.Fatalf("keys of %d bytes: %q, want %q", len(keys), sortKeys, wantKeys)
	}
	got, _ := keys.SentDate()
	if want, _ := SentDate(header); got.String() != want.String() {
		t.Fatalf("sent at %v, want %v", got, want)
	}
	own, ancestors := keys.References()
	id, references := parseReferences(header)
	isHashOf := func(hash MessageID, id string) bool { return hash == hashMessageID(id) }
	if !isHashOf(own, id) || !slices.EqualFunc(ancestors, references, isHashOf) {
		t.Fatalf("IDs %x and %x, want those of %q and %q", own, ancestors, id, references)
	}

	for _, name := range searchedFields {
		var values []string
		for f := range Fields(header) {
			if f.HasName(name) {
				values = append(values, f.SearchValues()...)
			}
		}
		for _, text := range append([]string{"", "@", "absent", strings.Join(values, "")}, values...) {
			needle := FoldForSearch(text)
			hasNeedle := func(v string) bool { return strings.Contains(FoldForSearch(v), needle) }
			want := slices.ContainsFunc(values, hasNeedle)
			search, _ := NewFieldSearch(strings.ToUpper(name), needle)
			if found, isDecided := search.Match(keys); isDecided && found != want {
				t.Fatalf("%q in %s: %v, want %v", needle, name, found, want)
			}
		}
	}
}

func TestHeaderKeysLeaveOnlyLongFieldsUndecided(t *testing.T) {
	header := []byte("To: " + strings.Repeat("member@example.org, ", 300) + "\r\nFrom: anna@example.org\r\nCc:\r\n\r\n")
	checkHeaderKeys(t, header)
	for _, c := range []struct {
		field                 string
		isComplete, isDecided bool
	}{{"From", true, true}, {"Cc", true, true}, {"Bcc", true, true}, {"To", true, false}, {"From", false, false}} {
		search, _ := NewFieldSearch(c.field, "ANNA")
		if _, isDecided := search.Match(NewHeaderKeys(header, c.isComplete)); isDecided != c.isDecided {
			t.Errorf("%+v: decided: %v", c, isDecided)
		}
	}
}

// Whoever can write to the bucket can store any keys.
func TestTruncatedHeaderKeysAreSafe(t *testing.T) {
	keys := NewHeaderKeys(read(t, "testdata/plain.eml"), true)
	for n := range len(keys) {
		keys[:n].SentDate()
		keys[:n].References()
		if got := keys[:n].SortKey(SubjectKey); !strings.HasPrefix(keys.SortKey(SubjectKey), got) {
			t.Errorf("the first %d bytes have the subject %q", n, got)
		}
	}
}
