package zipstream

import (
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// nameCases holds sorted paths and their entry names, separated by commas.
var nameCases = [][2]string{
	{".profile,2026/Käse 1.jpg,2026/写真.png,console.txt", ".profile,2026/Käse 1.jpg,2026/写真.png,console.txt"},
	{"../a,./a,/a,a//b,a/b/", ".._/a,._/a,_/a,a/_/b,a/b/_"},
	{`C:/a,a\b,what?`, "C_/a,a_b,what_"},
	{"COM¹,NUL,aux .tar.gz,con/a", "_COM¹,_NUL,_aux .tar.gz,_con/a"},
	{"a\x00,b\n,c\u202e,d\xff,e\uff0f", "a_,b_,c_,d_,e_"},
	{"HOLIDA~1.JPG,a ,a.,a;1", "HOLIDA_1.JPG,a _,a._,a;1_"},
	{"A.jpg,a (2).jpg,a.jpg", "A.jpg,a (2).jpg,a (3).jpg"},
	{"a*,a?,a_", "a_,a_ (2),a_ (3)"},
	{"e\u0301,ss,s\u200ds,ß,é", "e\u0301,ss,s\u200ds (2),ß (3),é (2)"},
	{"A/x,a,a.txt,a/x,a/y", "A/x,a (2),a.txt,a (3)/x,a (3)/y"},
	{strings.Repeat("é", 200) + "1.jpg," + strings.Repeat("é", 200) + "2.jpg",
		strings.Repeat("é", 124) + ".jpg," + strings.Repeat("é", 119) + " (2).jpg"},
}

func TestNames(t *testing.T) {
	for _, c := range nameCases {
		var n Namer
		var names []string
		for original := range strings.SplitSeq(c[0], ",") {
			names = append(names, n.NameEntry(original, 1))
		}
		if got := strings.Join(names, ","); got != c[1] {
			t.Errorf("%q: got %q, want %q", c[0], got, c[1])
		}
	}
}

// FuzzNames extracts the names into a model of a file system that ignores case and normalization. Each file and
// each folder must get a valid path of its own.
//
//fuzz:others
func FuzzNames(f *testing.F) {
	for _, c := range nameCases {
		f.Add(c[0], true)
		f.Add(c[0], false)
	}
	f.Fuzz(func(t *testing.T, list string, empty bool) {
		var n Namer
		size := int64(1)
		if empty {
			size = 0
		}
		owners, places := map[string]string{}, map[string]string{}
		for _, original := range slices.Compact(slices.Sorted(strings.SplitSeq(list, ","))) {
			if original == "" && empty {
				continue
			}
			name := n.NameEntry(original, size)
			from := strings.SplitAfter(original, "/")
			if !fs.ValidPath(strings.TrimSuffix(name, "/")) || strings.Count(name, "/") != len(from)-1 ||
				strings.HasSuffix(name, "/") != (empty && strings.HasSuffix(original, "/")) {
				t.Fatalf("%q is named %q", original, name)
			}
			var owner, place string
			for i, segment := range strings.Split(strings.TrimSuffix(name, "/"), "/") {
				if !isPortable(segment) {
					t.Fatalf("%q is named %q", original, name)
				}
				owner, place = owner+","+from[i], path.Join(place, strings.ToUpper(norm.NFD.String(segment)))
				if owners[place] == "" && places[owner] == "" {
					owners[place], places[owner] = owner, place
				}
				if owners[place] != owner {
					t.Fatalf("%q is extracted to %q, which belongs to %q", owner, place, owners[place])
				}
			}
		}
	})
}

func isPortable(name string) bool {
	stem, _, _ := strings.Cut(strings.ToUpper(name), ".")
	return len(name) <= 255 && strings.TrimRight(name, ". ") == name && !strings.ContainsAny(name, `\:*?"<>|`) &&
		!strings.ContainsFunc(name, unicode.IsControl) &&
		!slices.Contains([]string{"CON", "PRN", "AUX", "NUL", "COM1", "COM¹", "LPT9"}, strings.TrimRight(stem, " "))
}
